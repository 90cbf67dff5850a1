name: CI

on:
  push: { branches: [main], tags: ['v*'] }
  pull_request:
  schedule: [{ cron: '17 3 * * *' }]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    # .ci/run installs PgBouncer, nats-server, Chromium and Prometheus from Debian.
    container: node:22-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - run: bash .ci/run

  # The long proofs: each night, on demand, and for the tag of a release.
  release:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-latest
    container: node:22-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - run: bash .ci/run release

  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      # The bundled libraries are dev dependencies, but users run them. The build lists them in its notices.
      - run: npm run prepack
      - run: sed -n 's/^=== \(.*\) \(.*\) ===$/\1@\2/p' dist/THIRD_PARTY_NOTICES.txt | xargs npm install --package-lock-only --save-prod
      # Known vulnerabilities in those, and in the packages that users install.
      - run: npm audit --omit=dev --audit-level=high

  # CONTRIBUTING.md says how to release.
  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [test, release, audit]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      id-token: write # signs the provenance
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 24, package-manager-cache: false }
      - run: node infra/package/release.ts "$GITHUB_REF_NAME"
      # It installs and builds without the token. What it has checked is what gets published.
      - run: npm run package
      - env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          echo "$(npm config get registry | cut -d: -f2-)"':_authToken=${NPM_TOKEN}' >>~/.npmrc
          npm publish --provenance --access public ./dist/leasehold-*.tgz
