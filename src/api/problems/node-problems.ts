/** Finds the problems of nodes, of their disks, and of the managers' quorum. */
import { byName, nameList, shellWord } from '../../base/wording.ts'
import { LEFT_MESSAGE } from '../../store/tables/nodes.ts'
import type { LocalFacts, NodeFacts } from './facts.ts'
import { isWaitingToJoin, since, type Problem } from './problem.ts'

const ADVICE_BY_STATE: Readonly<Record<string, string>> = {
  inactive: 'join a swarm, or create one: skein swarm init',
  locked: 'skein swarm unlock',
  pending: 'wait for the node to finish joining; for details: skein info',
}

/** A node that cannot write to its disk cannot update its record. It only sends this message. */
const FULL_DISK = /the disk is full/

/** The managers, as this node sees them. */
export interface Quorum {
  readonly managers: readonly NodeFacts[]
  readonly unreachable: readonly NodeFacts[]
  /** Number of managers that can still fail. Negative if the quorum is lost. */
  readonly tolerance: number
  readonly leader: NodeFacts | undefined
}

export function quorumOf(nodes: readonly NodeFacts[]): Quorum {
  const managers = nodes.filter(({ ManagerStatus }) => ManagerStatus !== undefined)
  const unreachable = managers.filter((node) => node.ManagerStatus?.Reachability !== 'reachable')
  const majority = Math.floor(managers.length / 2) + 1
  const leader = managers.find(({ ManagerStatus }) => ManagerStatus?.Leader === true)
  return {
    managers,
    unreachable,
    tolerance: managers.length - unreachable.length - majority,
    leader,
  }
}

/** Returns the problems of a node that is not a working manager and knows only its own state. */
export function localProblems(local: LocalFacts): Problem[] {
  const { LocalNodeState: State, Error: Reason } = local.Swarm
  const subject = localSubject(local)
  const isWorker = State === 'active'
  const Advice = isWorker ? '' : membershipAdvice(State, Reason)
  const error = { Kind: 'node-error', ...subject, State, Reason, Advice } as const
  return [
    ...(isWorker && Reason === '' ? [] : [error]),
    ...diskProblems(subject, local, Reason),
    ...identityProblems(subject, local.identityProblem),
  ]
}

function membershipAdvice(State: string, Reason: string): string {
  if (isWaitingToJoin({ State, Reason })) return 'fix the cause; the daemon then joins by itself'
  return ADVICE_BY_STATE[State] ?? 'for details: skein info'
}

/** Returns the error that a working manager reports about itself, if any. */
export function managerErrors(local: LocalFacts): Problem[] {
  const { Error: Reason } = local.Swarm
  if (Reason === '') return []
  return [
    { Kind: 'node-error', ...localSubject(local), State: 'error', Reason, Advice: 'skein info' },
  ]
}

function localSubject({ Name, Swarm }: LocalFacts): Pick<Problem, 'SubjectID' | 'Subject'> {
  return { SubjectID: Swarm.NodeID === '' ? Name : Swarm.NodeID, Subject: Name }
}

const MANAGERS = { SubjectID: 'managers', Subject: 'managers' } as const

const NO_LEADER: Problem = {
  Kind: 'no-leader',
  ...MANAGERS,
  State: 'pending',
  Reason: 'no leader has been elected',
  Advice: "an election takes a few seconds; if this persists, read the managers' logs",
}

/** A worker cannot tell whether the swarm has no leader, or whether it is cut off from it. */
export function leaderUnreachable({ Swarm }: LocalFacts): Problem {
  const addresses = (Swarm.RemoteManagers ?? []).map(({ Addr }) => Addr).join(', ')
  const Reason =
    'this node has no contact with a leader; it keeps its tasks but receives no changes'
  const where = addresses === '' ? '' : ` (${addresses})`
  const Advice = `check this node's network, and run on a manager${where}: skein status`
  return { Kind: 'no-leader', ...MANAGERS, State: 'unknown', Reason, Advice }
}

/**
 * Returns the problems of managers that have a quorum. No choice of roles lets two machines keep it
 * through a failure, so there is nothing to report about them.
 */
export function quorumProblems(quorum: Quorum, nodeCount: number, nowMs: number): Problem[] {
  return [
    ...(quorum.tolerance === 0 && nodeCount > 2 ? [quorumAtRisk(quorum, nowMs)] : []),
    ...(quorum.leader === undefined ? [NO_LEADER] : []),
  ]
}

/**
 * This node cannot tell whether the other managers are down or merely unreachable from here.
 * Forcing a new cluster while they still have a quorum would split the swarm.
 */
export function quorumLost({ unreachable }: Quorum, leaderWork: readonly string[]): Problem {
  const work = nameList(leaderWork, Infinity)
  const Reason =
    `this node cannot reach a majority of the managers${unreachableText(unreachable)}; ` +
    'services keep running, but the swarm cannot be changed from here' +
    (work === '' ? '' : `; ${work} have stopped, unless the other managers have a quorum`)
  const Advice =
    "check this node's network, and another manager's status; " +
    'if the managers are down, start them; ' +
    'only if they are gone for good: skein swarm init --force-new-cluster'
  return { Kind: 'quorum-lost', ...MANAGERS, State: 'down', Reason, Advice }
}

function unreachableText(managers: readonly NodeFacts[]): string {
  const names = managers.map(({ Description }) => Description.Hostname).toSorted(byName)
  return names.length === 0 ? '' : ` (unreachable: ${names.join(', ')})`
}

function quorumAtRisk(
  { managers: { length: count }, unreachable }: Quorum,
  nowMs: number,
): Problem {
  const Reason =
    count === 1
      ? 'the swarm has only one manager'
      : `${count - unreachable.length} of ${count} managers are reachable` +
        `${unreachableText(unreachable)}; one more failure loses the quorum`
  const Advice =
    count < 3
      ? 'run at least three managers: skein node promote NODE'
      : 'bring the unreachable managers back'
  const problem = { Kind: 'quorum-at-risk', ...MANAGERS, State: 'at risk', Reason, Advice } as const
  if (unreachable.length === 0) return { ...problem, Intended: true }
  // The risk began when the last of them went down.
  const times = unreachable.map((node) =>
    node.Status.State === 'down' ? node.UpdatedAt : undefined,
  )
  return {
    ...problem,
    ...since(nowMs, times.includes(undefined) ? [] : times.map(String).toSorted().slice(-1)),
  }
}

interface NodeContext {
  readonly hasQuorum: boolean
  readonly nowMs: number
  /** Set if another node has the same hostname, so that commands need the ID. */
  readonly hasNamesake?: boolean
}

export function nodeProblems(node: NodeFacts, context: NodeContext): Problem[] {
  const subject = { SubjectID: node.ID, Subject: node.Description.Hostname }
  const problem = stateProblem(node, context)
  const problems = [
    ...(problem === undefined ? [] : [{ ...problem, ...subject }]),
    ...diskProblems(subject, node, node.Status.Message),
    ...unlockProblems(subject, node),
    ...identityProblems(subject, node.identityProblem),
  ]
  // The store records when the node last changed, but not which field did.
  const dated = problems.map((found) => ({ ...found, ...since(context.nowMs, [node.UpdatedAt]) }))
  return [...cloneProblems(node), ...dated]
}

export function cloneProblems({ ID, Description, duplicateAddresses }: NodeFacts): Problem[] {
  if (duplicateAddresses === undefined) return []
  const subject = { SubjectID: ID, Subject: Description.Hostname }
  const Reason =
    `two machines run as this node, at ${duplicateAddresses.join(' and ')}, because one has a ` +
    "copy of the other's disk; its tasks may run on both, each with its own data"
  const Advice =
    'a machine that leaves keeps its volumes, and can join again as a new node; ' +
    'run on the one that reports a Raft error, or else on the copy: ' +
    'skein swarm leave --force'
  return [{ Kind: 'node-cloned', ...subject, State: 'cloned', Reason, Advice }]
}

function stateProblem(
  { ID, Description: { Hostname }, Status, Spec, drain }: NodeFacts,
  { hasQuorum, hasNamesake }: NodeContext,
): Omit<Problem, 'SubjectID' | 'Subject'> | undefined {
  const name = hasNamesake === true ? ID : shellWord(Hostname)
  const { State, Message = '', Refuses } = Status
  if (State !== 'ready') {
    const remedy = remedyFor(Message)
    const condition = Message === LEFT_MESSAGE ? 'to remove this entry' : 'if it is gone for good'
    // Unlike `node rm`, this also takes a manager, and warns about data that only the node has.
    const removal = `${condition}: skein machine rm --gone ${name}`
    const Advice = hasQuorum && State === 'down' ? `${remedy}; ${removal}` : remedy
    return { Kind: 'node-down', State, Reason: Message, Advice }
  }
  if (Refuses !== undefined) {
    const Advice = `skein node inspect ${name}`
    return { Kind: 'node-refuses-tasks', State: 'pending', Reason: Refuses, Advice }
  }
  if (Spec.Availability === 'active') return undefined
  const Advice = `to use it again: skein node update --availability active ${name}`
  const Reason =
    Spec.Availability === 'drain'
      ? drainText(drain)
      : 'the node is paused, so it accepts no new tasks'
  return { Kind: 'node-unavailable', State: Spec.Availability, Reason, Advice, Intended: true }
}

function drainText(drain: NodeFacts['drain']): string {
  const text = 'the node is being drained; keep it up until its'
  if (drain?.Moving[0] !== undefined) return `${text} volumes have moved`
  const [wait] = drain?.Waiting ?? []
  if (wait !== undefined) return `${text} tasks have stopped (${wait.Name}: ${wait.Reason})`
  return drain?.Tasks ? `${text} tasks have stopped` : 'the node is drained, so it runs no tasks'
}

function remedyFor(message: string): string {
  if (message === LEFT_MESSAGE) return 'to use the machine again, join it as a new node'
  return FULL_DISK.test(message) ? 'free disk space on the node' : 'start the node'
}

function unlockProblems(
  subject: Pick<Problem, 'SubjectID' | 'Subject'>,
  { Spec, unlockProblem }: NodeFacts,
): Problem[] {
  if (unlockProblem === undefined || Spec.Role !== 'manager') return []
  const Reason = `this manager may stay locked after a restart: ${unlockProblem}`
  const Advice = `keep the unlock key at hand, and run on ${subject.Subject}: skein doctor`
  return [{ Kind: 'tpm-unlock-failing', ...subject, State: 'at risk', Reason, Advice }]
}

function identityProblems(
  subject: Pick<Problem, 'SubjectID' | 'Subject'>,
  Reason: string | undefined,
): Problem[] {
  if (Reason === undefined) return []
  const Advice = `for the cause, run on ${subject.Subject}: skein info`
  return [{ Kind: 'identity-invalid', ...subject, State: 'error', Reason, Advice }]
}

function diskProblems(
  subject: Pick<Problem, 'SubjectID' | 'Subject'>,
  { isLowOnDisk, isDiskFull }: Pick<NodeFacts, 'isLowOnDisk' | 'isDiskFull'>,
  error = '',
): Problem[] {
  const isFull = isDiskFull === true || FULL_DISK.test(error)
  if (!isFull && isLowOnDisk !== true) return []
  const Reason = isFull
    ? 'the disk that holds the data directory is full'
    : 'the disk that holds the data directory is nearly full; no task can start when it is full'
  const Advice =
    `free space on ${subject.Subject}, and look for files that are not Skein's, which it never ` +
    'deletes; to see its own share, run there: skein system df'
  return [{ Kind: 'disk-nearly-full', ...subject, State: 'at risk', Reason, Advice }]
}
