/**
 * Tests a swarm of real daemons that is too large for a full mesh. The workers' ring follows their
 * addresses, so workers whose indexes differ by more than one have no permanent link.
 */
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const SIZE = 12
const MANAGERS = 3
const WORKERS = Array.from({ length: SIZE - MANAGERS }, (_, index) => MANAGERS + index)
const GLOBAL_PORT = 8071
const PINNED_PORT = 8072

interface Change {
  readonly time: string
  readonly peer: string
  readonly reachable: boolean
  readonly via?: string
}

function lastChange(daemon: Daemon, peer: string): Change | undefined {
  const lines = daemon.log().split('\n')
  const line = lines.findLast(
    (text) => text.includes('reachability changed') && text.includes(`"peer":"${peer}"`),
  )
  return line === undefined ? undefined : (JSON.parse(line) as Change)
}

function countLinks(hosts: TestHosts, index: number): number {
  const filter = '( sport = 2377 or dport = 2377 )'
  return hosts.run(index, 'ss', '-Htn', 'state', 'established', filter).trim().split('\n').length
}

/** Waits until requests to a host's published port have reached `count` different replicas. */
function untilReplicas(hosts: TestHosts, index: number, port: number, count: number) {
  const seen = new Set<string>()
  const url = `http://${hosts.addresses[index]}:${port}/`
  return until(
    `${count} replicas to respond on host ${index}`,
    async () =>
      seen.add(hosts.run(index, 'busybox', 'timeout', '2', 'busybox', 'wget', '-qO-', url)).size ===
      count,
    60_000,
  )
}

testRequiring('namespaces', 'nftables').serial(
  'workers with few links balance, relay and notice failures, with and without managers',
  async (t) => {
    using hosts = new TestHosts('skt-m', '172.31.89', SIZE)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(MANAGERS)
    const first = swarm.node(0)
    const ids = await Promise.all(swarm.daemons.map(nodeIdOf))
    await swarm.tolerateSlowStarts()
    await swarm.loadImage(first)
    const create = ['service', 'create', '--detach', '--restart-delay', '0s']
    await skeinOk(first, ...create, '--mode', 'global', '--publish', `${GLOBAL_PORT}:80`, IMAGE)
    const pin = ['--constraint', 'node.hostname==n10', '--publish', `${PINNED_PORT}:80`]
    await skeinOk(first, ...create, ...pin, IMAGE)
    await swarm.untilRunning(first, SIZE + 1, 120_000)
    await untilReplicas(hosts, 5, GLOBAL_PORT, SIZE)
    const hasFewLinks = async () =>
      WORKERS.every((index) => countLinks(hosts, index) === MANAGERS + 2)
    await until('links that were opened on demand to close', hasFewLinks, 90_000)

    /** Cuts a host's cable, and logs when the observers noticed. */
    const cut = async (victim: number, observers: readonly number[]) => {
      const changes = () => observers.map((index) => lastChange(swarm.node(index), at(ids, victim)))
      t.true(changes().every((change) => change?.reachable))
      hosts.setLink(victim, 'down')
      const cutMs = Date.now()
      await until('all to notice', async () => changes().every((change) => !change?.reachable))
      const times = changes().map(
        (change, index) => `${observers[index]}: ${Date.parse(change?.time ?? '') - cutMs}`,
      )
      t.log(`host ${victim} was noticed after (ms) ${times.join(', ')}`)
    }
    await cut(7, [...ids.keys()].toSpliced(7, 1))
    hosts.setLink(7, 'up')
    await untilReplicas(hosts, 4, GLOBAL_PORT, SIZE)

    // A frozen manager keeps its links for a while, but cannot vouch for a dead worker.
    const leader = await swarm.leader(swarm.daemons.slice(0, MANAGERS))
    const frozen = leader === swarm.node(2) ? 1 : 2
    await until('the extra links to close', hasFewLinks, 150_000)
    process.kill(swarm.node(frozen).pid, 'SIGSTOP')
    await cut(7, [3, 4, 10, 11])
    t.true(lastChange(swarm.node(4), at(ids, frozen))?.reachable)
    process.kill(swarm.node(frozen).pid, 'SIGCONT')
    hosts.setLink(7, 'up')
    await untilReplicas(hosts, 4, GLOBAL_PORT, SIZE)

    // Two workers without a link find out from their overlay probes that they need a relay.
    const wall = `chain in { type filter hook input priority 0; ip saddr ${hosts.addresses[9]} drop; }`
    hosts.run(5, 'nft', `table inet wall { ${wall}; }`)
    await until('a relay', async () => lastChange(swarm.node(5), at(ids, 9))?.via, 90_000)
    await untilReplicas(hosts, 5, PINNED_PORT, 1)
    hosts.run(5, 'nft', 'delete table inet wall')

    for (let index = 0; index < MANAGERS; index += 1) hosts.setLink(index, 'down')
    const seesOnlyWorkers = (observer: number) =>
      ids.every((id, index) => {
        return (
          index === observer ||
          lastChange(swarm.node(observer), id)?.reachable === index >= MANAGERS
        )
      })
    await until('the managers to be lost', async () => WORKERS.every(seesOnlyWorkers))
    await untilReplicas(hosts, 8, GLOBAL_PORT, WORKERS.length)
    await cut(
      10,
      WORKERS.filter((index) => index !== 10),
    )

    for (const index of [0, 1, 2, 10]) hosts.setLink(index, 'up')
    await Promise.all(swarm.daemons.map((daemon) => swarm.cutPower(daemon)))
    await swarm.start()
    await swarm.untilReady(first, SIZE)
    await untilReplicas(hosts, 6, GLOBAL_PORT, SIZE)
    await until('the extra links to close', hasFewLinks, 90_000)
  },
)
