/**
 * Checks `skein.locality` with real traffic, through one node's load balancer. The replicas run on
 * the nodes `near`, which is at the same site as that node, and `away`, which is the manager.
 */
import { createSocket } from 'node:dgram'
import type { ExecutionContext } from 'ava'
import { api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { bindInNetns } from '../../src/network/testing/netns-sockets.ts'
import { toIpv6Address, deriveIpv6Prefix } from '../../src/store/ipv6.ts'
import { TestHosts, type HostSwarm } from './hosts.ts'
import { runningTasks } from './running-tasks.ts'
import { IMAGE } from './swarm.ts'
import { namespaceOf } from './task-dns.ts'
import { nodeIdOf } from './web.ts'

/** The indexes of the hosts and their daemons. */
const [AWAY, NEAR] = [0, 1]
export const CLIENT = 3
export const REPLICA_NODES = [{ name: 'away' }, { name: 'near' }]

const [PUBLISHED_PORT, TARGET_PORT] = [8080, 80]
const TIMEOUT_MS = 120_000
const SERVER = `mkdir /tmp/w; echo "$WHO" >/tmp/w/index.html; exec httpd -f -p ${TARGET_PORT} -h /tmp/w`

/**
 * Each function takes a host and a port, and prints the replica's node or `none`. A TCP connection
 * that needs a retransmission counts as a timeout, so a refusal must not be rate-limited.
 */
const PROBES = String.raw`
  tcp() {
    case $1 in *:*) set -- "[$1]" $2;; esac
    curl -s --noproxy '*' -m 10 --connect-timeout 0.9 -H 'Connection: close' \
      -w 'exit %{exitcode}\n' "http://$1:$2/?[1-16]" |
      sed -E 's/exit (7|52|55|56)$/none/; s/exit [1-9].*/timeout/'
  }
  ask() { printf $1 >&3; timeout 1 head -c 4 <&3 || printf none; echo; }
  udp() { for i in 1 2; do (exec 3<>/dev/udp/$1/$2; ask once) & done; wait; }
  flow() {
    exec 3<>/dev/udp/$1/$2
    for i in $(seq 600); do [ "$(ask $3)" = near ] && exec echo near; sleep 0.1; done
  }`

/** The node whose load balancer is tested. It is a member of the swarm. */
interface CallingNode {
  readonly name: string
  readonly addresses: readonly string[]
  readonly hasVirtualAddresses: boolean
}

interface Path {
  readonly namespace: string
  readonly host: string
  readonly port: number
}

export class LocalityCheck implements Disposable {
  readonly #t: ExecutionContext
  readonly #swarm: HostSwarm
  readonly #sockets = new DisposableStack()
  readonly #paths: Path[] = []
  /** The payloads that the replica on `away` has received. */
  readonly #seenAway = new Set<string>()

  constructor(t: ExecutionContext, swarm: HostSwarm) {
    this.#t = t
    this.#swarm = swarm
  }

  /** Starts the replicas of `db`, and a task of `till` on the calling node. */
  async deploy(hosts: TestHosts, caller: CallingNode): Promise<void> {
    const manager = this.#swarm.node(AWAY)
    await this.#command('swarm update --dispatcher-heartbeat 10m')
    const sites = { away: 'south', near: 'north', [caller.name]: 'north' }
    await Promise.all([
      ...Object.entries(sites).map(([node, site]) =>
        this.#command(`node update --label-add skein.site=${site} --label-add who=${node} ${node}`),
      ),
      this.#command('network create --ipv6 back'),
    ])
    const create = `service create -d --network back --no-healthcheck --stop-signal KILL`
    const ports = ['tcp', 'udp'].map(
      (protocol) => `-p ${PUBLISHED_PORT}:${TARGET_PORT}/${protocol}`,
    )
    const db = `--name db --mode global ${ports.join(' ')} -e WHO={{.Node.Labels.who}}`
    const server = `--entrypoint sh ${IMAGE} -c`
    await Promise.all([
      this.#command(`${create} ${db} --constraint node.hostname!=${caller.name} ${server}`, SERVER),
      this.#command(
        `${create} --name till --constraint node.hostname==${caller.name} ${server}`,
        SERVER,
      ),
    ])
    await this.#swarm.untilRunning(manager, 3, TIMEOUT_MS)
    await this.#serveUdp()
    const namespace = at(hosts.names, CLIENT)
    for (const host of caller.addresses) this.#paths.push({ namespace, host, port: PUBLISHED_PORT })
    if (!caller.hasVirtualAddresses) return
    const till = namespaceOf(at(await runningTasks(manager, 'till'), 0))
    for (const host of await this.#virtualAddresses())
      this.#paths.push({ namespace: till, host, port: TARGET_PORT })
  }

  /** Changes the labels of the service and of `near`, and checks where the traffic goes. */
  async checkLabels(): Promise<void> {
    const pids = this.#swarm.containerPids()
    await this.untilServedBy('away near', ['tcp'])
    await this.#command('service update -d --label-add skein.locality=site db')
    await this.untilServedBy('near')
    await this.#command('node update --label-add skein.site=west near')
    await this.untilServedBy('none')
    await this.#command('service update -d --label-add skein.locality=prefer-site db')
    await this.#command('node update --label-add skein.site=north away')
    await this.untilServedBy('away')
    await this.#checkFlows(async () => {
      await this.#command('node update --label-add skein.site=north near')
      await this.#command('node update --label-add skein.site=south away')
    })
    await this.untilServedBy('near')
    this.#t.deepEqual(this.#swarm.containerPids(), pids, 'no task was restarted')
  }

  /** Disconnects `near` for a while. The service must have `prefer-site`. */
  async checkFallback(hosts: TestHosts): Promise<void> {
    hosts.setLink(NEAR, 'down')
    await this.untilServedBy('away')
    await this.#checkFlows(() => Promise.resolve(hosts.setLink(NEAR, 'up')))
    await this.untilServedBy('near')
  }

  /** Waits until new connections on every path get exactly these answers. */
  async untilServedBy(expected: string, protocols = ['tcp', 'udp']): Promise<void> {
    const check = async (path: Path, protocol: string): Promise<boolean> => {
      const answers = await probe(path, protocol)
      if (answers === expected) return true
      throw new Error(`got: ${answers}`)
    }
    const checks = this.#paths.flatMap((path) =>
      protocols.map((protocol) => {
        const description = `${protocol} to ${path.host} to be served by ${expected}`
        return until(description, () => check(path, protocol), TIMEOUT_MS)
      }),
    )
    await Promise.all(checks)
    this.#t.log(`${Math.round(process.uptime())} s: ${checks.length} paths served by ${expected}`)
  }

  [Symbol.dispose](): void {
    this.#sockets.dispose()
  }

  /** Checks that UDP flows which began with `away` move to `near` after `change`. */
  async #checkFlows(change: () => Promise<void>): Promise<void> {
    this.#seenAway.clear()
    const flows = this.#paths.map((path, index) => probe(path, 'flow', `flow${index}`))
    const haveBegun = (): boolean => flows.every((_, index) => this.#seenAway.has(`flow${index}`))
    await until('the flows to begin', () => Promise.resolve(haveBegun()), TIMEOUT_MS)
    await change()
    this.#t.deepEqual(new Set(await Promise.all(flows)), new Set(['near']))
  }

  /** The image has no UDP server, so this process answers in each replica's namespace. */
  async #serveUdp(): Promise<void> {
    for (const daemon of [this.#swarm.node(AWAY), this.#swarm.node(NEAR)]) {
      const { name } = daemon.options
      const tasks = await runningTasks(this.#swarm.node(AWAY), 'db')
      const nodeId = await nodeIdOf(daemon)
      const task = at(
        tasks.filter(({ NodeID }) => NodeID === nodeId),
        0,
      )
      const socket = this.#sockets.adopt(createSocket('udp6'), (open) => open.close())
      bindInNetns(socket, `/run/netns/${namespaceOf(task)}`, TARGET_PORT, '::')
      socket.on('message', (payload, { address, port }) => {
        if (name === 'away') this.#seenAway.add(String(payload))
        socket.send(name, port, address)
      })
    }
  }

  async #virtualAddresses(): Promise<readonly string[]> {
    const { socket } = this.#swarm.node(AWAY)
    const { ID } = (await api(socket, 'GET', '/swarm')) as { ID: string }
    const network = (await api(socket, 'GET', '/networks/back')) as { Id: string }
    const { Endpoint } = (await api(socket, 'GET', '/services/db')) as {
      Endpoint: { VirtualIPs: { NetworkID: string; Addr: string }[] }
    }
    const own = Endpoint.VirtualIPs.filter(({ NetworkID }) => NetworkID === network.Id)
    const address = at(own, 0).Addr.replace(/\/.*/, '')
    return [address, toIpv6Address(deriveIpv6Prefix(ID), address)]
  }

  #command(line: string, ...rest: readonly string[]): Promise<string> {
    return skeinOk(this.#swarm.node(AWAY), ...line.split(' '), ...rest)
  }
}

/** Returns the distinct answers that a function of {@link PROBES} gets. */
async function probe(path: Path, name: string, payload = ''): Promise<string> {
  const script = `${PROBES}\n${name} ${path.host} ${path.port} ${payload}`
  const command = [...TestHosts.inside(path.namespace), 'bash', '-c', script]
  const { stdout } = await run('env', command, { timeoutMs: TIMEOUT_MS })
  return [...new Set(stdout.match(/near|away|none|timeout/g))].toSorted().join(' ')
}
