# This is separate from ci.yml, because a release waits for every job there.
name: Mutants

on:
  schedule: [{ cron: '41 1 * * *' }]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # A new sample of mutants each night. A survivor may be harmless, so it is listed in the summary, and fails nothing.
  mutants:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      SEED: ${{ github.run_number }}
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, package-manager-cache: false }
      - run: |
          npm run mutants -- '*' --sample 40 --seed "$SEED" --seconds 60 | tee sql.log
          echo "Seed $SEED:" >>"$GITHUB_STEP_SUMMARY"
          # Without this line in the log, the tool itself has failed.
          grep -A 40 'mutants survived' sql.log >>"$GITHUB_STEP_SUMMARY"
      # Stryker has no sampling, so it gets one file a night, with the tests of that file's subject.
      - run: |
          files=(shared/{alerts,leases,steps,transaction,worker}/*.ts)
          file="${files[SEED % ${#files[@]}]}"
          tests="$(find "test/engine/$(basename "$(dirname "$file")")" -name '*.test.ts' ! -name '*.*.test.ts' | paste -sd,)"
          npm run mutants:ts -- --mutate "$file" --testFiles "$tests" --allowEmpty
