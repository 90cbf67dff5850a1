name: Install Python, Java and Maven
description: .ci/install-peers needs them. With micromamba, the tests also get a faster build of Postgres.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
    - shell: bash
      run: |
        micromamba create -q -y -p "$RUNNER_TEMP/toolchains" -c conda-forge python=3.15 pip openjdk=25 maven=3.10
        echo "$RUNNER_TEMP/toolchains/bin" >>"$GITHUB_PATH"
