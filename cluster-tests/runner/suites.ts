/**
 * The extended suites, which take too long for the other tiers. Each has an estimate of its
 * duration on two slow (2 GHz) cores, which a run's summary shows next to the real one.
 */

export interface ExtendedTest {
  readonly name: string
  readonly minutes: number
  readonly summary: string
  readonly command: string
}

/** Runs a set from `file-sets.ts`. */
const RUN = 'node cluster-tests/runner/run.ts'

/** The single executable starts a daemon with half the CPU time of a checkout. */
const USE_EXECUTABLE =
  'SKEIN_TEST_PROGRAM=${SKEIN_TEST_PROGRAM:-$(npm run -s executable -- --plain)} && export SKEIN_TEST_PROGRAM'

const PREPARE_FLEET = `sh scripts/prepare.sh --extended && ${USE_EXECUTABLE}`

/** The extended tests that CI runs. */
export const CI_TESTS: readonly ExtendedTest[] = [
  {
    name: 'container',
    minutes: 4,
    summary: 'the quickstart works in a container with Docker’s default privileges',
    command: 'cluster-tests/container/run.sh',
  },
  {
    name: 'install',
    minutes: 4,
    summary: 'the npm package, the executable and the Debian package work on a minimal Debian',
    command: 'cluster-tests/install/run.sh npm executable debian',
  },
  {
    name: 'daemons',
    minutes: 22,
    summary: 'daemons survive kills, partitions, full disks, upgrades and load',
    command: `${USE_EXECUTABLE} && ${RUN} daemons`,
  },
  {
    name: 'guests',
    minutes: 8,
    summary: 'IPVS, WireGuard, and NFS and CIFS volumes work on guest kernels that support them',
    command: `${RUN} guests`,
  },
  {
    name: 'platforms',
    minutes: 6,
    summary: 'the package works on Debian 13 with systemd, cgroup v2, AppArmor and IPVS',
    command: `${RUN} platforms`,
  },
  {
    name: 'long-slice',
    minutes: 5,
    summary: 'a part of the long suite passes; each commit chooses its own',
    command: `${USE_EXECUTABLE} && ${RUN} long-slice`,
  },
]

export const ON_DEMAND_TESTS: readonly ExtendedTest[] = [
  {
    name: 'long',
    minutes: 100,
    summary: 'the daemon and guest tests that are too long for CI',
    command: `${USE_EXECUTABLE} && ${RUN} long`,
  },
  {
    name: 'dockerd',
    minutes: 12,
    summary: 'the same commands give the same results on Skein and on a live dockerd',
    command: 'node cluster-tests/docker-comparison/run.ts',
  },
  {
    name: 'compose',
    minutes: 5,
    summary: '5,000 generated projects mean the same to Skein and to Docker Compose',
    command: 'node cluster-tests/compose-answers/run.ts',
  },
  {
    name: 'software',
    minutes: 4,
    summary: 'PostgreSQL, Redis, nginx and Java keep their data and connections',
    command: 'cluster-tests/software/run.sh',
  },
  {
    name: 'chaos',
    minutes: 150,
    summary: 'a swarm keeps its promises under 300 random faults',
    command: 'npm run chaos -- --seeds 10',
  },
  {
    name: 'chaos-pair',
    minutes: 20,
    summary: 'two machines with a standby keep the data that clients use under 100 random faults',
    command: 'npm run chaos -- --pair --faults 100',
  },
  {
    name: 'chaos-bugs',
    minutes: 15,
    summary: 'the chaos test detects three bugs that are built into Skein on purpose',
    command: 'node cluster-tests/chaos/self-test.ts',
  },
  {
    name: 'planner-bugs',
    minutes: 3,
    summary: 'the planner’s random worlds detect bugs that are built into it on purpose',
    command: 'node scripts/planner-bugs.ts',
  },
  {
    name: 'leaks',
    minutes: 4,
    summary: 'nothing leaks while services, networks and nodes are added and removed',
    command: 'npm run chaos -- --leaks',
  },
  {
    name: 'years',
    minutes: 100,
    summary: 'two small machines survive 260 weeks of updates, power cuts and wrong clocks',
    command: 'npm run years',
  },
  {
    name: 'raft',
    minutes: 3,
    summary: 'Raft groups keep their guarantees under simulated faults',
    command: 'npm run sim',
  },
  {
    name: 'layers',
    minutes: 5,
    summary: 'images arrive intact with random file trees, 100 kills, and many nodes losing links',
    command: 'cluster-tests/layers.sh',
  },
  {
    name: 'git',
    minutes: 3,
    summary: 'the latest npm installs Skein from git on a minimal Debian',
    command: 'cluster-tests/install/run.sh git',
  },
  {
    name: 'older-npm',
    minutes: 3,
    summary: 'npm 10 and 11 install Skein from git',
    command: 'cluster-tests/install/from-git.sh 10 11',
  },
  {
    name: 'mac',
    minutes: 6,
    summary: 'the client builds, installs and works on an imitation of macOS',
    command: 'ava --config cluster-tests/ava.config.js cluster-tests/install/mac/client.test.ts',
  },
  {
    name: 'systemd',
    minutes: 7,
    summary: 'containers survive restarts and an upgrade of the Debian package (amd64 only)',
    command: 'cluster-tests/install/run.sh systemd',
  },
  {
    name: 'fleet',
    minutes: 30,
    summary: 'machines with systemd are installed over SSH and upgraded, and follow the tutorial',
    command: `${PREPARE_FLEET} && ${RUN} fleet`,
  },
  {
    name: 'fleet-guests',
    minutes: 25,
    summary: 'the same in QEMU guests with disks, which lose power during an upgrade (amd64 only)',
    command: `${PREPARE_FLEET} && SKEIN_FLEET=guest ${RUN} fleet cluster-tests/fleet/lifecycle.test.ts`,
  },
  {
    name: 'emulated',
    minutes: 6,
    summary: 'complete daemons run under load on a kernel with IPVS and nftables',
    command: `${RUN} emulated`,
  },
  {
    name: 'testing',
    minutes: 6,
    summary: 'the platforms suite passes with the programs of Debian testing',
    command: `SKEIN_TEST_SUITE=forky ${RUN} platforms`,
  },
  {
    name: 'debian',
    minutes: 30,
    summary: 'the longer tests on Debian 13, such as three nodes with IPVS through a reboot',
    command: `${RUN} debian`,
  },
  {
    name: 'cgroup-v2',
    minutes: 95,
    summary: 'the daemons suite passes on a kernel with cgroup v2, IPVS and nftables',
    command: 'node cluster-tests/platforms/daemon-tests.ts',
  },
  {
    name: 'arm64',
    minutes: 5,
    summary: 'containers and a service run on an emulated arm64 board with 16 KiB pages',
    command: 'cluster-tests/platforms/arm64/run.sh',
  },
]
