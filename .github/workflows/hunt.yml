# This is separate from ci.yml, because a release waits for every job there, and this verdict depends on the seeds that it draws.
name: Hunt

on:
  schedule: [{ cron: '53 2 * * *' }]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  hunt:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      - run: bash .ci/run hunt 60
      # A failure that needs a race may not come again.
      - if: failure()
        uses: actions/upload-artifact@v6
        with: { name: histories, path: /tmp/leasehold-app-*.log, if-no-files-found: ignore }
