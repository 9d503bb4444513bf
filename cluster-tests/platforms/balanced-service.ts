/** Skein's main job, for guests with IPVS: a service with three replicas behind a published port. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { until } from '../../src/base/testing/until.ts'
import type { DebianGuest } from './debian/debian-guest.ts'
import type { GuestNetwork } from './debian/network.ts'

export const CREATE_SERVICE = 'skein service create --name web --replicas 3 -p 8080:80 hello:1'
const REPLICAS = 3
const REQUESTS = 12
/** Shorter than the daemon's periodic repair, so that a test cannot pass by waiting for it. */
const REQUEST_TIMEOUT_S = 30

/** The outcome of `measure` on a node that balances evenly with IPVS. */
export const BALANCED = {
  requestsPerReplica: Array.from({ length: REPLICAS }, () => REQUESTS / REPLICAS),
  isCountedByIpvs: true,
}

/** Sends requests from another machine, each on its own connection. @throws if one fails */
async function request(network: GuestNetwork, { address }: DebianGuest): Promise<number[]> {
  const [program = '', ...args] = [
    ...network.inside,
    ...['curl', '-fsS', '--fail-early', '--noproxy', '*', '--max-time', `${REQUEST_TIMEOUT_S}`],
    ...Array<string>(REQUESTS).fill(`http://${address}:8080/`),
  ]
  const { stdout } = await promisify(execFile)(program, args)
  const byReplica = Map.groupBy(stdout.trim().split('\n'), (answer) => answer)
  return [...byReplica.values()].map((answers) => answers.length)
}

/** Waits until every replica answers through this node. */
export async function untilServed(network: GuestNetwork, guest: DebianGuest): Promise<void> {
  await until(`all replicas to answer through ${guest.name}`, async () => {
    // A round trip to the guest paces the attempts.
    await guest.run('true')
    return (await request(network, guest).catch(() => [])).length === REPLICAS
  })
}

export async function measure(network: GuestNetwork, guest: DebianGuest): Promise<typeof BALANCED> {
  const countConnections = async (): Promise<number> =>
    Number.parseInt(await guest.run('sed -n 3p /proc/net/ip_vs_stats'), 16)
  const before = await countConnections()
  const requestsPerReplica = await request(network, guest)
  const isCounted = async (): Promise<boolean> => (await countConnections()) - before >= REQUESTS
  // The kernel updates the counters of IPVS only every two seconds.
  await until('IPVS to count the requests', isCounted)
  return { requestsPerReplica, isCountedByIpvs: await isCounted() }
}

/** networkd removes the routes and rules that it does not know when it configures a link. */
export async function restartNetworkd(guest: DebianGuest): Promise<void> {
  await guest.run(`systemctl restart systemd-networkd
    /usr/lib/systemd/systemd-networkd-wait-online --any`)
}
