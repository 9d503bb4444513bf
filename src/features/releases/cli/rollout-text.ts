/** Describes a rollout, its plan and its outcome. */
import type { NodePhase, NodeProgressJson, RolloutJson, RolloutPlanJson } from '../api-types.ts'
import { printableLine } from '../../../base/printable.ts'
import { nameList, pluralise, shellWord } from '../../../base/wording.ts'
import { writeTemplateResult } from '../../../cli/output/safe-console.ts'
import { tableText } from '../../../cli/output/table.ts'
import type { Console } from '../../../cli/parser/command.ts'

/** Exit code when the rollout has succeeded, but some nodes need `skein machine upgrade`. */
const EXIT_NODES_LEFT = 2

const NAMES_MAX = 10

const PHASE_TEXTS: Readonly<Record<NodePhase, string>> = {
  pending: 'pending',
  fetching: 'fetching',
  ready: 'waiting for its turn',
  restarting: 'restarting',
  'on-trial': 'on trial',
  upgraded: 'upgraded',
  offline: 'offline',
  skipped: 'skipped',
  blocked: 'cannot be upgraded',
  failed: 'failed',
}

/** A later release's leader may report a phase that this one does not know. */
export function phaseText({ Phase: phase, Detail: detail }: NodeProgressJson): string {
  const text = Object.hasOwn(PHASE_TEXTS, phase) ? PHASE_TEXTS[phase] : phase
  return detail === '' ? text : `${text}: ${detail}`
}

export function summaryText({ Version: version, Nodes: nodes }: RolloutJson): string {
  const upgraded = nodes.filter(({ Phase }) => Phase === 'upgraded').length
  return `Skein ${version} runs on ${upgraded} of ${pluralise(nodes.length, 'node')}`
}

export interface Outcome {
  readonly lines: readonly string[]
  readonly exitCode: number
}

/** Says where the rollout stands, and what the operator can do next. */
export function outcomeOf(rollout: RolloutJson): Outcome {
  const { State: state, Reason: reason, Nodes: nodes } = rollout
  const summary = summaryText(rollout)
  const namesIn = (...phases: NodePhase[]): string => {
    const names = nodes.filter(({ Phase }) => phases.includes(Phase)).map(({ Name }) => Name)
    return nameList(names, NAMES_MAX)
  }
  const trying = note('Still finishing its trial', namesIn('restarting', 'on-trial'))
  if (state === 'cancelled') return outcome(1, [`The rollout is cancelled. ${summary}.`, trying])
  if (state === 'stopped') {
    return outcome(1, [
      `The rollout has stopped: ${reason}`,
      `${summary}.`,
      trying,
      'To try again, run: skein swarm upgrade --retry; to leave a node out, add --skip NODE',
      'To give up, run: skein swarm upgrade --cancel',
    ])
  }
  if (state === 'running' || !rollout.Settled) {
    return outcome(0, [`The rollout is in progress. ${summary}.`, note('Status', reason)])
  }
  const blocked = nodes.filter(({ Phase }) => Phase === 'blocked')
  const names = blocked.map(({ Name }) => shellWord(Name)).join(' ')
  return outcome(blocked.length > 0 ? EXIT_NODES_LEFT : 0, [
    `${summary}.`,
    note('Offline nodes are upgraded when they return', namesIn('offline')),
    note('Skipped', namesIn('skipped')),
    ...blocked.map(({ Name, Detail }) => `${Name} cannot be upgraded through the mesh: ${Detail}`),
    blocked.length > 0 ? `To upgrade over SSH, run: skein machine upgrade ${names}` : '',
  ])
}

/** Prints a table of the nodes with a conclusion, or the whole object in the given `format`. */
export async function printRollout(
  console: Console,
  format: string | undefined,
  object: RolloutJson | RolloutPlanJson,
): Promise<void> {
  if (format?.trim() === 'json') return console.write(`${JSON.stringify(object)}\n`)
  if (format !== undefined) {
    const { objectText } = await import('../../../cli/output/template.ts')
    return writeTemplateResult(console, format, `${objectText(format, object)}\n`)
  }
  const isPlan = 'Rollout' in object
  const rollout = isPlan ? object.Rollout : object
  const willUpgrade = isPlan && ['running', 'succeeded'].includes(rollout.State)
  const rows = rollout.Nodes.map((node) => ({
    ...node,
    State: willUpgrade && node.Phase === 'pending' ? 'to be upgraded' : phaseText(node),
  }))
  const columns = [
    ['NODE', 'Name'],
    ['ROLE', 'Role'],
    ['VERSION', 'Version'],
    ['STATE', 'State'],
  ] as const
  console.write(tableText(rows, columns), 'verbatim')
  console.write(`\n${(isPlan ? planLines(object) : outcomeOf(rollout).lines).join('\n')}\n`)
}

function planLines({ Changes: changes, Exists: exists, Rollout: rollout }: RolloutPlanJson) {
  if (changes && rollout.State !== 'stopped')
    return [`The nodes would be upgraded to Skein ${rollout.Version} one at a time, in this order.`]
  return outcomeOf(exists ? rollout : { ...rollout, State: 'succeeded', Settled: true }).lines
}

function outcome(exitCode: number, lines: readonly string[]): Outcome {
  return { exitCode, lines: lines.filter((line) => line !== '').map(printableLine) }
}

function note(label: string, text: string): string {
  return text && `${label}: ${text}`
}
