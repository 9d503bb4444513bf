/**
 * Compares a port that Skein publishes through IPVS with Docker Swarm's routing mesh, in one QEMU
 * guest. Each system has a manager, a worker and a client in network namespaces of their own, so
 * its packets never meet the other's rules. The client calls the manager, and the replica runs on
 * the manager (local) or on the worker (remote).
 *
 * `node bench/network/routing-mesh.ts [--rounds 15] [--seconds 1]`
 */
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, mkdtempSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { runWithDaemons } from '../../cluster-tests/guest/daemon-guest.ts'
import { guestUnavailableReason } from '../../cluster-tests/guest/run-in-guest.ts'
import { TestHosts } from '../../cluster-tests/harness/hosts.ts'
import { Daemon } from '../../cluster-tests/harness/peers/daemon.ts'
import { privateDockerd } from '../../cluster-tests/harness/peers/dockerd.ts'
import { poll } from '../../cluster-tests/harness/peers/engine-client.ts'
import { ROOT } from '../../scripts/daemon-process.ts'
import { exitWithError } from '../../scripts/usage.ts'
import { assert, at, defined } from '../../src/base/assert.ts'
import { BENCH_IMAGE, benchImage } from '../image.ts'
import type { PeerName } from '../peer.ts'
import { formatRange, markdownTable, summarise } from '../statistics.ts'
import { sendLoad, type LoadKind } from './load.ts'

const [MANAGER, WORKER, CLIENT] = [0, 1, 2]
const TARGET_PORT = 8_080
const CONNECTIONS = 16
const TIMING = { intervalMs: 2_000, timeoutMs: 300_000 }
const UNFILTERED = ['iptables', 'ip6tables'].map((name) => `net.bridge.bridge-nf-call-${name}=0`)
const KINDS: readonly LoadKind[] = ['keep-alive', 'new connections']
const REPLICAS = [
  { place: 'local', role: 'manager', port: 7_000 },
  { place: 'remote', role: 'worker', port: 7_001 },
] as const
const CASES = KINDS.flatMap((kind) => REPLICAS.map((replica) => ({ kind, ...replica })))

/** The programs that the host prepares for the guest. */
interface Programs {
  readonly backend: string
  /** The folder with dockerd and the programs that it starts. */
  readonly docker: string
}

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '15' },
    seconds: { type: 'string', default: '1' },
    // Only the guest gets these two.
    backend: { type: 'string' },
    docker: { type: 'string' },
  },
})

function progress(text: string): void {
  process.stderr.write(`${process.uptime().toFixed(0)} s: ${text}\n`)
}

function createDaemon(name: PeerName, hosts: TestHosts, index: number, docker: string): Daemon {
  const directory = mkdtempSync(join(tmpdir(), `${name}-`))
  const inside = TestHosts.inside(at(hosts.names, index))
  if (name === 'docker')
    return privateDockerd(directory, [...inside, 'unshare', '--mount'], { programs: docker })
  const socket = join(directory, 'skein.sock')
  const [file = '', ...args] = [
    ...[...inside, defined(process.env['SKEIN_TEST_PROGRAM'], 'the executable'), 'daemon'],
    ...['--data-dir', join(directory, 'data'), '--socket', socket, '--offline'],
    ...['--listen-addr', `${hosts.addresses[index]}:2377`],
  ]
  return new Daemon(directory, socket, { file, args })
}

/** Forms a swarm and publishes both replicas. Everything ends when the guest powers off. */
async function startSwarm(name: PeerName, programs: Programs): Promise<TestHosts> {
  const hosts = new TestHosts(name.slice(0, 3), '192.168.77', 3)
  // These namespaces represent machines without Docker, which is what loads br_netfilter.
  if (name === 'skein')
    for (const node of [MANAGER, WORKER]) hosts.run(node, 'sysctl', ...UNFILTERED)
  const image = benchImage({ backend: readFileSync(programs.backend) })
  const daemons = [MANAGER, WORKER].map((node) => createDaemon(name, hosts, node, programs.docker))
  for (const daemon of daemons) await daemon.start()
  const [manager, worker] = [at(daemons, MANAGER).client, at(daemons, WORKER).client]
  progress(`${name}: the daemons have started`)
  const address = (index: number): string => `${hosts.addresses[index]}:2377`
  await manager.initSwarm(address(MANAGER), address(MANAGER))
  const token = await manager.workerToken()
  await worker.joinSwarm({ address: address(WORKER), manager: address(MANAGER), token })
  for (const client of [manager, worker]) await client.loadImage(image)
  for (const replica of REPLICAS) {
    const id = await manager.createFromSpec(serviceSpec(replica))
    await poll(`${name}: the ${replica.place} replica`, TIMING, async () =>
      (await manager.tasks(id)).find(({ Status }) => Status.State === 'running'),
    )
    const retries = ['--retry', '60', '--retry-delay', '1', '--retry-all-errors', '--max-time', '5']
    hosts.run(CLIENT, 'curl', '--fail', '--silent', ...retries, urlOf(hosts, replica.port))
    progress(`${name}: the ${replica.place} replica responds`)
  }
  // Both systems forward in the kernel. Under emulation, an idle daemon's timers would take a large
  // and varying share of the processor.
  for (const { pid } of daemons) process.kill(pid, 'SIGSTOP')
  return hosts
}

function serviceSpec({ place, role, port }: (typeof REPLICAS)[number]): object {
  return {
    Name: place,
    TaskTemplate: {
      ContainerSpec: { Image: BENCH_IMAGE, Args: ['backend', String(TARGET_PORT)] },
      Placement: { Constraints: [`node.role==${role}`] },
    },
    Mode: { Replicated: { Replicas: 1 } },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', PublishedPort: port, TargetPort: TARGET_PORT }] },
  }
}

function urlOf(hosts: TestHosts, port: number): string {
  return `http://${hosts.addresses[MANAGER]}:${port}/`
}

async function measure(hosts: TestHosts, { kind, port }: (typeof CASES)[number]): Promise<number> {
  const netns = `/run/netns/${hosts.names[CLIENT]}`
  const load = { netns, url: urlOf(hosts, port), kind, connections: CONNECTIONS }
  return (await sendLoad({ ...load, seconds: Number(values.seconds) })).perSecond
}

async function compare(programs: Programs): Promise<void> {
  execFileSync('modprobe', ['--all', 'br_netfilter', 'ip_vs'])
  // The bridges in this namespace represent switches.
  execFileSync('sysctl', UNFILTERED)
  // Docker expects the namespaces that it creates to inherit this setting from the initial one.
  execFileSync('sysctl', ['net.ipv4.ip_forward=1'])
  const docker = await startSwarm('docker', programs)
  const skein = await startSwarm('skein', programs)
  const results = CASES.map((load) => ({ load, rounds: [] as Record<PeerName, number>[] }))
  // Round 0 warms up.
  for (let round = 0; round <= Number(values.rounds); round += 1) {
    for (const { load, rounds } of results) {
      const rates =
        round % 2 === 0
          ? { skein: await measure(skein, load), docker: await measure(docker, load) }
          : { docker: await measure(docker, load), skein: await measure(skein, load) }
      progress(`round ${round}, ${load.kind}, ${load.place}: ${JSON.stringify(rates)}`)
      if (round > 0) rounds.push(rates)
    }
  }
  assert(skein.run(MANAGER, 'cat', '/proc/net/ip_vs_conn').includes('TCP'), 'Skein must use IPVS')
  const rows = results.map(({ load, rounds }) => [
    load.kind,
    load.place,
    summarise(rounds.map((rates) => rates.skein)).median.toFixed(0),
    summarise(rounds.map((rates) => rates.docker)).median.toFixed(0),
    formatRange(summarise(rounds.map((rates) => rates.skein / rates.docker)), 1, ''),
  ])
  const header = ['Load', 'Replica', 'Skein (requests/s)', 'Docker (requests/s)', 'Ratio']
  process.stdout.write(`${markdownTable([header, ...rows])}\n`)
}

async function launch(): Promise<number> {
  const reason = guestUnavailableReason('qemu')
  if (reason !== undefined) exitWithError(reason)
  const fetchDocker = join(ROOT, 'cluster-tests/platforms/debian/builders.sh')
  const docker = join(execFileSync(fetchDocker, { encoding: 'utf8' }).trim(), 'docker')
  using folder = mkdtempDisposableSync(join(ROOT, 'build/routing-mesh-'))
  const backend = join(folder.path, 'backend')
  execFileSync('cc', ['-O2', '-static', '-o', backend, join(import.meta.dirname, 'backend.c')])
  const options = Object.entries({ ...values, backend, docker })
  const args = options.map(([name, value]) => `--${name}=${value}`)
  const { status, stdout, stderr } = await runWithDaemons([import.meta.filename, ...args])
  process.stderr.write(stderr)
  process.stdout.write(stdout)
  return status
}

const { backend, docker } = values
if (backend === undefined || docker === undefined) process.exit(await launch())
await compare({ backend, docker })
// The daemons have not exited.
process.exit(0)
