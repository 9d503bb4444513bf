/** Judges the evidence about a connection, one step after another. This module is pure. */
import { findClosest } from '../../base/suggestions.ts'
import { nameList, pluralise, shellWord } from '../../base/wording.ts'
import { hasStarted } from '../../network/dns/service-names.ts'
import { siteScope } from '../../network/servers/site-scope.ts'
import { networkRules, refusingRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload, taskWorkload, type Workload } from '../../policy/workload.ts'
import { STACK_LABEL, type NetworkSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { StepJson, StepResult } from './api-types.ts'
import { hostnameOf, serviceLabel, sharedNetworks } from './evidence.ts'
import type { Evidence, Probe, Replica } from './evidence.ts'

type Finding = Omit<StepJson, 'Step'>

const STEPS: readonly (readonly [StepJson['Step'], (evidence: Evidence) => Finding[]])[] = [
  ['name', (evidence) => [checkName(evidence)]],
  ['network', (evidence) => evidence.services.map((each) => checkNetwork(evidence, each))],
  ['policy', (evidence) => evidence.services.map((each) => checkPolicy(evidence, each))],
  ['path', checkPaths],
  ['replicas', checkReplicas],
  ['connection', checkConnection],
]

const FIREWALL_ADVICE = "Look for a host firewall that drops the packets: 'skein status' names it."

/** Returns the findings up to the first step that fails. */
export function judge(evidence: Evidence): StepJson[] {
  const steps: StepJson[] = []
  for (const [Step, check] of STEPS) {
    steps.push(...check(evidence).map((each) => ({ Step, ...each })))
    if (steps.some(({ Result }) => Result === 'failed') || evidence.services.length === 0) break
  }
  return steps
}

/** Returns a name that `skein explain` accepts, such as `web.1` or `web.HOSTNAME`. */
export function shortName(store: StoreView, task: Task): string {
  return `${task.serviceName}.${task.slot > 0 ? task.slot : hostnameOf(store, task)}`
}

function finding(Result: StepResult, Message: string, Advice?: string): Finding {
  return { Result, Message, ...(Advice !== undefined && { Advice }) }
}

function checkName(evidence: Evidence): Finding {
  const { store, client, host, lookup, services } = evidence
  if ('missing' in lookup) return finding('unchecked', lookup.missing)
  const { source, addresses, resolverError } = lookup
  const node = hostnameOf(store, client)
  const owners = `service ${nameList(services.map(({ spec }) => spec.Name))}`
  if (resolverError !== undefined) {
    const message = `cannot connect to the DNS resolver on ${node}: ${resolverError}`
    return finding('failed', message, FIREWALL_ADVICE)
  }
  if (source === 'unknown' || source === 'none') {
    if (services.length === 0) return unknownName(evidence)
    const shared = services.flatMap((service) => sharedNetworks(store, client, service))
    if (shared.length === 0)
      return finding('ok', `${host} means ${owners}, on that service's networks`)
    if (source === 'none') {
      const message = `${node} uses the userspace load balancer, and has no service names`
      return finding('failed', message, `Use a published port, or run 'skein doctor' on ${node}.`)
    }
    const message = `${host} means ${owners}, but only on other networks`
    return finding('failed', message, `Connect to ${services[0]?.spec.Name} instead.`)
  }
  const origin = source === 'hosts-file' ? ' in /etc/hosts' : ''
  const answer = source === 'address' ? host : `${host} resolves to ${nameList(addresses)}${origin}`
  if (services.length === 0) {
    const subject = source === 'address' ? host : `${answer}, which`
    return finding('unchecked', `${subject} is not the address of a service in this swarm`)
  }
  if (addresses.length > 0) return finding('ok', `${answer} (${owners})`)
  return finding('warning', `${host} means ${owners}, but has no addresses now`)
}

function unknownName({ store, client, host }: Evidence): Finding {
  const label = serviceLabel(host)
  const own = new Set(client.networks?.map(({ networkId }) => networkId))
  const names = store.list('services').flatMap(({ spec, endpoint }) => {
    const networks = (endpoint?.networks ?? []).filter(({ networkId }) => own.has(networkId))
    return networks.flatMap(({ aliases }) => [spec.Name, ...aliases])
  })
  const message = `no service has the name or alias ${label}`
  const closest = findClosest(label, names)
  if (closest !== undefined) return finding('failed', message, `Did you mean ${closest}?`)
  const isQualified = store.list('networks').some(({ spec }) => label.endsWith(`.${spec.Name}`))
  if (label.includes('.') && !isQualified)
    return finding('unchecked', `${message}, and names outside the swarm are not checked`)
  const known = nameList([...new Set(names)].toSorted(), 8) || 'no services'
  return finding('failed', message, `${client.serviceName} can resolve ${known}.`)
}

function checkNetwork(evidence: Evidence, service: Service): Finding {
  const { store, client } = evidence
  const [from, to] = [client.serviceName, service.spec.Name]
  const nameOf = (id: string): string => store.get('networks', id)?.spec.Name ?? id
  const shared = sharedNetworks(store, client, service).map(nameOf)
  if (shared.length > 0) return finding('ok', `${from} and ${to} share ${nameList(shared)}`)
  const [own = [], other = []] = [client, service.endpoint].map((each) =>
    (each?.networks ?? []).map(({ networkId }) => networkId),
  )
  const list = (ids: readonly string[]): string => nameList(ids.map(nameOf)) || 'no network'
  const message = `${from} is on ${list(own)}, and ${to} is on ${list(other)}`
  if (isConnected(evidence)) return finding('warning', message)
  const isOverlay = (id: string): boolean => {
    const network = store.get('networks', id)
    return network !== undefined && (network.spec.Driver || 'overlay') === 'overlay'
  }
  const attach = (ids: readonly string[], workload: Workload): string | undefined => {
    const network = store.get('networks', ids.find(isOverlay) ?? '')
    return network && attachAdvice(network.spec, workload)
  }
  const owner = service.spec.TaskTemplate.RunOptions?.networkOwner
  if (owner !== undefined)
    return finding('failed', `${to} uses the network of ${owner}`, `Connect to ${owner} instead.`)
  if (isOnHostNetwork(client) || isOnHostNetwork(service.endpoint ?? {}))
    return finding(
      'failed',
      message,
      `Connect to ${to} at a node's address, on a published or host port.`,
    )
  const note = own.some((id) => other.includes(id)) ? ', but a bridge does not span nodes' : ''
  const advice =
    attach(other, taskWorkload(store, client)) ?? attach(own, serviceWorkload(service.spec))
  return finding('failed', `${message}${note}`, advice ?? 'Attach both to an overlay network.')
}

/** The next deployment of a stack would undo an update of one of its services. */
function attachAdvice({ Name, Labels }: NetworkSpec, workload: Workload): string {
  const stack = workload.kind === 'service' ? workload.stack : undefined
  if (stack === undefined)
    return `Run: skein service update --network-add ${shellWord(Name)} ${workload.name}`
  const key = (name: string): string =>
    name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name
  const network = Labels?.[STACK_LABEL] === stack ? key(Name) : `the external network ${Name}`
  return `In the file of stack ${stack}, add ${network} to the networks of ${key(workload.name)}, and deploy it again.`
}

function checkPolicy(evidence: Evidence, { spec }: Service): Finding {
  const { store, client } = evidence
  const ends = { client: taskWorkload(store, client), server: serviceWorkload(spec) }
  const rules = refusingRules(networkRules(store), ends)
  const connections = `connections from ${client.serviceName} to ${spec.Name}`
  const [rule] = rules
  if (rule === undefined) return finding('ok', `no network rule refuses ${connections}`)
  const advice = `Add ${client.serviceName} to the rule's "from". To see it, run: skein policy show`
  if (rule.mode === 'warn')
    return finding(
      'warning',
      `rule "${rule.name}" would refuse ${connections} if it were enforced`,
      advice,
    )
  const message = `rule "${rule.name}" refuses ${connections}`
  if (!isConnected(evidence)) return finding('failed', message, advice)
  return finding('warning', `${message}, but is not in force`, 'Run: skein policy check')
}

/** Whether every real connection succeeded, which overrules what the store implies. */
function isConnected({ probes }: Evidence): boolean {
  if ('missing' in probes || probes.length === 0) return false
  return probes.every(({ outcome }) => outcome === 'connected')
}

function probeOf({ probes }: Evidence, address: string | undefined): Probe | undefined {
  return 'missing' in probes ? undefined : probes.find((probe) => probe.address === address)
}

const PATH_NAMES: Readonly<Record<string, string>> = {
  tunnel: 'the overlay',
  wireguard: 'WireGuard',
  mesh: 'the mesh',
}

function checkPaths(evidence: Evidence): Finding[] {
  const { probes, replicas } = evidence
  if ('missing' in probes) return [finding('unchecked', probes.missing)]
  const serving = replicas.filter(({ address }) => address !== undefined)
  const byNode = Map.groupBy(serving, ({ task }) => task.nodeId)
  return [...byNode].map(([nodeId, group]) => checkPath(evidence, nodeId, group))
}

function checkPath(evidence: Evidence, nodeId: string, group: readonly Replica[]): Finding {
  const { store, client } = evidence
  const [from, to] = [hostnameOf(store, client), hostnameOf(store, { nodeId })]
  const results = group.flatMap(({ address }) => probeOf(evidence, address) ?? [])
  const { kind, reason } = results[0]?.path ?? { kind: '', reason: '' }
  const isLocal = nodeId === client.nodeId
  const way = PATH_NAMES[kind] ?? 'the host'
  const route = isLocal ? `within ${from}` : `from ${from} to ${to} over ${way}`
  if (results.some(({ answersPing, outcome }) => answersPing || outcome === 'connected')) {
    if (kind !== 'mesh' && kind !== 'wireguard') return finding('ok', `packets pass ${route}`)
    return finding('warning', `packets pass ${route}, which is slower, because ${reason}`)
  }
  if (kind === 'none') {
    const message = `there is no path from ${from} to the tasks on ${to}: ${reason}`
    return finding('failed', message, "Use a published port, or run 'skein doctor' on both nodes.")
  }
  // A task may ignore pings, and then a closed port is the likelier cause of a refusal.
  const isClosed = group.every((replica) => socketProblem(evidence, replica) !== undefined)
  if (isClosed && results.every(({ outcome }) => outcome === 'refused'))
    return finding('unchecked', `the replicas on ${to} do not answer pings`)
  const message = `no packets pass ${route}`
  const [silence] = group.flatMap(({ sockets }) => ('missing' in sockets ? sockets.missing : []))
  if (silence !== undefined) return finding('failed', `${message}; ${silence}`, 'Run: skein status')
  const note = isLocal ? '' : ', although both daemons answer'
  return finding('failed', `${message}${note}`, FIREWALL_ADVICE)
}

/** Replicas with the same finding share a line. */
function checkReplicas(evidence: Evidence): Finding[] {
  const { store, services, replicas, replicaCount } = evidence
  const name = services[0]?.spec.Name ?? ''
  if (replicas.length === 0)
    return [finding('failed', `${name} has no replicas`, `Run: skein explain ${name}`)]
  const judged = replicas.map((replica) => ({
    name: shortName(store, replica.task),
    found: replica.address ? checkPort(evidence, replica) : explainIdle(evidence, replica),
  }))
  const groups = Map.groupBy(judged, ({ found }) => JSON.stringify(found))
  const findings = [...groups.values()].flatMap((group) => {
    const names = nameList(group.map((each) => each.name))
    return group
      .slice(0, 1)
      .map(({ found }) => ({ ...found, Message: `${names}: ${found.Message}` }))
  })
  if (replicaCount === replicas.length) return findings
  const sample = `only ${replicas.length} of the ${pluralise(replicaCount, 'replica')} were checked`
  return [...findings, finding('warning', sample)]
}

function checkPort(evidence: Evidence, replica: Replica): Finding {
  const port = `port ${evidence.port}/${evidence.protocol}`
  const outcome = probeOf(evidence, replica.address)?.outcome
  if (outcome === 'connected') return finding('ok', `${port} accepts connections`)
  const problem = socketProblem(evidence, replica)
  if (problem !== undefined) return problem
  const { sockets } = replica
  if ('missing' in sockets) {
    if (outcome === undefined) return finding('unchecked', sockets.missing)
    const advice = `Check that the program listens on 0.0.0.0:${evidence.port}.`
    return finding('failed', `cannot connect to ${port}: ${outcome}`, advice)
  }
  if (outcome === undefined) return finding('ok', `${port} is open`)
  const advice =
    'Check that the program listens on 0.0.0.0 and accepts connections, and that no firewall filters the port.'
  return finding('failed', `${port} is open, but the connection failed: ${outcome}`, advice)
}

/** Returns undefined if the port is open to other tasks, or the sockets are unknown. */
function socketProblem(evidence: Evidence, { task, sockets }: Replica): Finding | undefined {
  if ('missing' in sockets) return undefined
  const { store, host, port, protocol } = evidence
  const open = new Set(sockets.flatMap((each) => (each.isLoopback ? [] : each.port)))
  if (open.has(port)) return undefined
  if (sockets.some((each) => each.port === port)) {
    const message = `the program listens on port ${port}/${protocol} only on localhost`
    return finding('failed', message, 'Make it listen on 0.0.0.0 instead of 127.0.0.1.')
  }
  const target = store
    .get('services', task.serviceId)
    ?.endpoint?.ports.find(
      (each) => each.publishedPort === port && each.protocol === protocol,
    )?.targetPort
  if (target !== undefined && target !== port) {
    const message = `${port} is the published port, which is open only on the nodes' addresses`
    return finding('failed', message, `Connect to the target port instead: ${host}:${target}`)
  }
  const others = nameList([...open].toSorted((a, b) => a - b).map(String), 6)
  const advice = others
    ? `The program listens on ${others}.`
    : `Run: skein logs ${task.serviceName}`
  return finding('failed', `nothing listens on port ${port}/${protocol}`, advice)
}

/** A replica that gets no connections is a failure only if no other replica gets them. */
function explainIdle(evidence: Evidence, replica: Replica): Finding {
  const { store, client, replicas } = evidence
  const { task } = replica
  const isServed = replicas.some(({ address }) => address !== undefined)
  const idle = (reason: string, advice?: string): Finding =>
    finding(isServed ? 'warning' : 'failed', `out of the load balancer, because ${reason}`, advice)
  const obstacle = findObstacle(evidence, replica)
  if (obstacle !== undefined) return idle(...obstacle)
  const service = store.get('services', task.serviceId)
  const scope = service && siteScope(store, client.nodeId, service)
  if (scope !== undefined && !(scope.admits(task) && scope.prefers(task))) {
    const reason = 'skein.locality keeps connections at the same site'
    if (isServed) return { ...idle(reason), Result: 'ok' }
    return idle(reason, `Run a replica at the site of ${hostnameOf(store, client)}.`)
  }
  const reason = `${hostnameOf(store, client)} has no working path to ${hostnameOf(store, task)}`
  return idle(reason, 'Run: skein node ls --links')
}

/** Returns why a replica cannot serve any client, if that is so. */
function findObstacle(
  evidence: Evidence,
  replica: Replica,
): [reason: string, advice: string | undefined] | undefined {
  const { store } = evidence
  const { task } = replica
  const { state, health = 'healthy' } = task.status
  if (store.get('nodes', task.nodeId)?.status.state === 'down')
    return [`node ${hostnameOf(store, task)} is down`, 'Run: skein status']
  if (hasStarted(task) && health !== 'healthy') {
    const verdict = health === 'unhealthy' ? 'fails' : 'has not passed yet'
    return [`the health check ${verdict}`, `Run: skein service ps --no-trunc ${task.serviceName}`]
  }
  if (state === 'running') return undefined
  const problem = socketProblem(evidence, replica)
  if (problem !== undefined) return [`it is still starting; ${problem.Message}`, problem.Advice]
  return [`it is not running (${state})`, `Run: skein explain ${task.serviceName}`]
}

function checkConnection(evidence: Evidence): Finding[] {
  const { store, client, addresses, port, protocol, probes } = evidence
  if ('missing' in probes) return [finding('unchecked', probes.missing)]
  if (protocol === 'udp') return [finding('unchecked', 'UDP has no handshake, so nothing was sent')]
  const from = shortName(store, client)
  const failures = addresses.flatMap((address) => {
    const outcome = probeOf(evidence, address)?.outcome
    const message = `${from} cannot connect to ${address}:${port}: ${outcome}`
    return outcome === 'connected' ? [] : finding('failed', message, FIREWALL_ADVICE)
  })
  const tried = nameList(addresses.map((address) => `${address}:${port}`))
  return failures.length > 0 ? failures : [finding('ok', `${from} connected to ${tried}`)]
}
