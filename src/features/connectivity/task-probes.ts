/** What a node finds out about its own tasks. Its answers come from its running data plane. */
import { isIP } from 'node:net'
import { pause } from '../../base/deadline.ts'
import { errorText, hasErrno, preconditionError, systemErrorCode } from '../../base/errors.ts'
import { gatewayOf } from '../../base/ipv4.ts'
import type { RequestOf } from '../../base/mesh-method.ts'
import type { FeatureNode } from '../../daemon/feature.ts'
import { processNetnsPath, requireAddon, type Native } from '../../host/addon.ts'
import { dialTcp } from '../../host/tcp-dial.ts'
import { DNS_PORT } from '../../network/dns/port-redirect.ts'
import { ECHO_BYTES_MIN, openEchoSocket } from '../../network/paths/echo-socket.ts'
import { readJoinedNetwork } from '../../runtime/joined-network.ts'
import { TaskDirectories } from '../../runtime/task-directory.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { Lookup, Probe, OpenSocket } from './evidence.ts'
import type { PROBE_METHOD, RESOLVE_METHOD, SOCKETS_METHOD } from './methods.ts'

/** Long enough for the kernel to repeat a lost SYN twice. */
const PROBE_TIMEOUT_MS = 4_000
const PING_INTERVAL_MS = 500

export async function resolve(
  node: FeatureNode,
  { taskId, host }: RequestOf<typeof RESOLVE_METHOD>,
): Promise<Lookup> {
  const found = await lookUp(node, node.api.containers.find(taskId).task, host)
  const servers = (await node.swarm.attachment?.balancerReport())?.servers ?? []
  const backends = found.addresses.flatMap((address) => {
    const server = servers.find((each) => each.protocol === 'any' && each.address === address)
    return server?.backends.flatMap((each) => (each.weight > 0 ? each.address : [])) ?? address
  })
  return { ...found, backends }
}

async function lookUp(
  node: FeatureNode,
  task: Task,
  host: string,
): Promise<Omit<Lookup, 'backends'>> {
  if (isIP(host) !== 0) return { source: 'address', addresses: [host] }
  const { hosts } = await readJoinedNetwork(directoryOf(node, task))
  const listed = hosts.split('\n').flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/, '').trim().toLowerCase().split(/\s+/)
    return names.includes(host) ? address : []
  })
  if (listed.length > 0) return { source: 'hosts-file', addresses: listed }
  const names = await node.swarm.attachment?.names()
  const subnet = node.api.context()?.store.get('nodes', task.nodeId)?.subnet
  if (names === undefined || subnet === undefined) return { source: 'none', addresses: [] }
  const caller = names.callerAt(task.address ?? '')
  const found = caller && !isOnHostNetwork(task) ? names.lookup(caller, host) : undefined
  if (found === undefined) return { source: 'unknown', addresses: [] }
  const answer = { source: 'resolver' as const, addresses: [...found.addresses] }
  const pid = await containerPid(node, task)
  const outcome = pid === undefined ? undefined : await connect(pid, gatewayOf(subnet), DNS_PORT)
  return outcome === 'connected' || !outcome ? answer : { ...answer, resolverError: outcome }
}

/** @throws FAILED_PRECONDITION */
export async function probe(
  node: FeatureNode,
  { taskId, protocol, port, targets }: RequestOf<typeof PROBE_METHOD>,
): Promise<Probe[]> {
  const pid = await requireContainer(node, taskId)
  const ownId = node.api.context()?.nodeId
  const replicas = targets.flatMap(({ address, nodeId }) => (nodeId === undefined ? [] : address))
  const [unanswered, outcomes] = await Promise.all([
    ping(node, pid, replicas),
    Promise.all(protocol === 'tcp' ? targets.map((to) => connect(pid, to.address, port)) : []),
  ])
  return targets.map(({ address, nodeId }, index) => ({
    address,
    outcome: outcomes[index],
    answersPing: nodeId !== undefined && !unanswered.has(address),
    path: nodeId === undefined || nodeId === ownId ? undefined : node.api.overlayPathTo(nodeId),
  }))
}

/** @throws FAILED_PRECONDITION */
export async function sockets(
  node: FeatureNode,
  { taskId, protocol }: RequestOf<typeof SOCKETS_METHOD>,
): Promise<OpenSocket[]> {
  const open = await node.engine.openPorts?.(await requireContainer(node, taskId), protocol)
  if (open === undefined) throw preconditionError("the node cannot list the task's sockets")
  return [...open]
}

function directoryOf({ options }: FeatureNode, task: Task): string {
  return new TaskDirectories(options.dataDirectory).path(task.id)
}

/** Returns undefined unless the task's sockets are in a namespace of the host's kernel. */
async function containerPid(node: FeatureNode, task: Task): Promise<number | undefined> {
  const { isolation } = await node.engine.runtimes.of(directoryOf(node, task))
  const isLive = task.status.state === 'running' || task.status.state === 'starting'
  return isolation === 'container' && isLive ? task.status.container?.pid : undefined
}

async function requireContainer(node: FeatureNode, taskId: string): Promise<number> {
  const pid = await containerPid(node, node.api.containers.find(taskId).task)
  if (pid !== undefined) return pid
  throw preconditionError('the task is not running, or runs in a sandbox or as a plain process')
}

/** Opens a connection and closes it without sending anything. */
async function connect(pid: number, host: string, port: number): Promise<string> {
  try {
    const netns = processNetnsPath(pid)
    const socket = await dialTcp({ host, port, netns, timeoutMs: PROBE_TIMEOUT_MS })
    socket.destroy()
    return 'connected'
  } catch (error) {
    if (hasErrno(error, 'ECONNREFUSED')) return 'refused'
    if (hasErrno(error, 'ETIMEDOUT')) return 'timed out'
    if (hasErrno(error, 'EHOSTUNREACH', 'ENETUNREACH')) return 'no route to host'
    throw preconditionError(`cannot open a socket: ${systemErrorCode(error) ?? errorText(error)}`)
  }
}

/** Returns the addresses that did not answer. */
async function ping(
  { base }: FeatureNode,
  pid: number,
  addresses: readonly string[],
): Promise<ReadonlySet<string>> {
  const waiting = new Set(addresses)
  const done = new AbortController()
  const from = { address: '0.0.0.0', netns: processNetnsPath(pid) }
  const socket = await openEchoSocket(requireAddon<Native>(), from, (reply) => {
    if (waiting.delete(reply.from) && waiting.size === 0) done.abort()
  })
  try {
    for (let ms = 0; ms < PROBE_TIMEOUT_MS && waiting.size > 0; ms += PING_INTERVAL_MS) {
      for (const address of waiting) socket.send(address, ECHO_BYTES_MIN)
      await pause(base.clock, PING_INTERVAL_MS, done.signal)
    }
    return waiting
  } finally {
    socket.close()
  }
}
