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
    strategy:
      fail-fast: false
      matrix: { group: [check, quick, slow, pooled] }
    runs-on: ubuntu-latest
    # .ci/run installs PgBouncer, Pgpool-II, nats-server, Chromium and Prometheus from Debian.
    container: node:26-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      # The checkout belongs to a user outside of the container, and some tests call git.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/install-toolchains
      - if: matrix.group == 'slow'
        uses: ./.github/actions/install-citus
      - run: bash .ci/run ${{ matrix.group }}

  package:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      - run: bash .ci/run package
      - uses: actions/upload-artifact@v6
        with: { name: package, path: dist/leasehold-*.tgz, if-no-files-found: error }

  smoke:
    needs: package
    strategy:
      fail-fast: false
      matrix: { os: [ubuntu-latest, macos-latest, windows-latest], node: [24, 26] }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: '${{ matrix.node }}', package-manager-cache: false }
      - uses: actions/download-artifact@v7
        with: { name: package, path: dist }
      # The runner is an administrator, and Postgres refuses to run as one. So `leasehold dev` gets the image's own server.
      - if: runner.os == 'Windows'
        shell: pwsh
        run: |
          Get-Service postgresql* | Set-Service -StartupType Manual -PassThru | Start-Service
          Add-Content $env:GITHUB_ENV 'DATABASE_URL=postgres://postgres:root@127.0.0.1:5432/postgres'
      - shell: bash
        run: node test/hosts/package/smoke.ts dist/leasehold-*.tgz

  # `npm test` with a new seed, and so in a new order, at a random time within four years. It runs as a user who is not root.
  shuffled:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      - run: |
          TEST_SEED="$(shuf -n 1 -i 1-1000000)"
          TEST_DATE="$(date -u -d "$(shuf -n 1 -i 0-126230400) seconds" +%FT%TZ)"
          export TEST_SEED TEST_DATE
          echo "To repeat this run: TEST_SEED=$TEST_SEED TEST_DATE=$TEST_DATE npm test" | tee -a "$GITHUB_STEP_SUMMARY"
          npm test

  # The long proofs: each night, on demand, and for the tag of a release.
  release:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-latest
    container: node:26-bookworm
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part:
          - engine
          - newest-postgres
          - proof-tests
          - hosts-1
          - hosts-2
          - examples
          - recipes
          - frameworks-1
          - frameworks-2
          - package
          - installs
          - queue
          - outbox
          - simulation-1
          - simulation-2
          - mutations
          - interleavings
          - chaos
          - failovers
          - upgrade
          - wake-ups
          - steps
          - sagas
          - apps-1
          - apps-2
          - function-apps
          - benchmarks
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/install-toolchains
      - uses: ./.github/actions/install-citus
      - run: bash .ci/run release ${{ matrix.part }}

  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      # The bundled libraries are dev dependencies, but users run them. The build lists them in its notices.
      - run: npm run build
      - run: sed -n 's/^=== \(.*\) \(.*\) ===$/\1@\2/p' dist/THIRD_PARTY_NOTICES.txt | xargs npm install --package-lock-only --save-prod
      # Known vulnerabilities in those, and in the packages that users install.
      - run: npm audit --omit=dev --audit-level=high

  # docs/internals/releasing.md says how to release. npm trusts this workflow by its file name, so it needs no token.
  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [test, package, smoke, shuffled, release, audit]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      id-token: write # identifies this workflow to npm, and signs the provenance
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      - run: node infra/package/release.ts "$GITHUB_REF_NAME"
      # The tarball that this step has checked is what gets published.
      - run: npm run package
      # Trusted publishing needs npm 11.5.1 or later.
      - run: |
          # npm refuses to publish a prerelease without a tag.
          if [[ "$GITHUB_REF_NAME" = *-* ]]; then tag=next; else tag=latest; fi
          npm publish --provenance --access public --tag "$tag" ./dist/leasehold-*.tgz
