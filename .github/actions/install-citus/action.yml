name: Install Citus
description: Debian has no Citus, so this installs the package of its makers. Without it, the tests on a cluster are left out.
runs:
  using: composite
  steps:
    - shell: bash
      env: { DEBIAN_FRONTEND: noninteractive }
      run: |
        curl -fsSL https://install.citusdata.com/community/deb.sh | bash
        apt-get install -y postgresql-15-citus-13.2
        test -e /usr/lib/postgresql/15/lib/citus.so
