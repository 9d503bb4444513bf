/** Follows a rollout until it ends. The manager that answers is restarted along the way. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeProgressJson, RolloutJson } from '../api-types.ts'
import { errorText } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { ApiError, ConnectionError, type ApiClient } from '../../../client/connection.ts'
import { Canvas } from '../../../cli/output/canvas.ts'
import { CommandError, type CommandContext, type Console } from '../../../cli/parser/command.ts'
import { outcomeOf, phaseText, summaryText } from './rollout-text.ts'

const POLL_INTERVAL_MS = 300

/** The keeper holds a request for up to 15 s while the daemon restarts. */
const REQUEST_TIMEOUT_MS = 20_000

/** How long the manager may be unreachable. It covers a failed trial on that manager. */
const OUTAGE_MAX_MS = 10 * 60_000
const OUTAGE_POLL_INTERVAL_MS = 1_000

const EXIT_INTERRUPTED = 130

/** If the terminal is too short, it shows the nodes whose phases come last in this list. */
const URGENCY = ['ready', 'blocked', 'fetching', 'on-trial', 'restarting', 'failed']

const FOLLOW_HINT = 'To follow it, run: skein swarm upgrade --watch'

/** @throws CommandError if the swarm has never had a rollout */
export async function fetchRollout(client: ApiClient, signal?: AbortSignal): Promise<RolloutJson> {
  const { Rollout: rollout } = await client.request('GET /skein/rollout', { signal })
  if (rollout !== null) return rollout
  const advice = 'start one with: skein swarm upgrade --release PATH'
  throw new CommandError(`the swarm has no rollout; ${advice}`)
}

/** Resolves to the exit code. Ctrl-C only stops watching. */
export async function watchRollout(context: CommandContext): Promise<number> {
  const { client, console } = context
  const signal = context.interruption()
  const display = new Display(console)
  try {
    let rollout = await fetchRollout(client, signal)
    while (!rollout.Settled) {
      display.show(rollout, rollout.Reason)
      await sleep(POLL_INTERVAL_MS, undefined, { signal })
      const last = rollout
      rollout = await fetchPatiently(client, signal, () =>
        display.show(last, 'waiting for the manager to restart'),
      )
    }
    display.show(rollout, '')
    const { lines, exitCode } = outcomeOf(rollout)
    const text = `${lines.join('\n')}\n`
    if (exitCode === 1) console.writeError(text)
    else console.write(text)
    return exitCode
  } catch (error) {
    if (!signal.aborted) throw error
    console.writeError(`The rollout continues in the background. ${FOLLOW_HINT}\n`)
    return EXIT_INTERRUPTED
  }
}

async function fetchPatiently(
  client: ApiClient,
  signal: AbortSignal,
  onOutage: () => void,
): Promise<RolloutJson> {
  const deadlineMs = performance.now() + OUTAGE_MAX_MS
  for (;;) {
    const timeout = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    try {
      return await fetchRollout(client, AbortSignal.any([signal, timeout]))
    } catch (error) {
      if (signal.aborted || !(timeout.aborted || isOutage(error))) throw error
      if (performance.now() > deadlineMs) {
        const problem = `lost contact with the manager: ${errorText(error)}`
        throw new CommandError(`${problem}\nThe rollout may still be running. ${FOLLOW_HINT}`)
      }
    }
    onOutage()
    await sleep(OUTAGE_POLL_INTERVAL_MS, undefined, { signal })
  }
}

function isOutage(error: unknown): boolean {
  if (error instanceof ApiError) return error.status >= 500
  // A response that is cut off fails with the socket's own error.
  return error instanceof ConnectionError || Reflect.get(Object(error), 'code') === 'ECONNRESET'
}

/** Redraws the nodes on a terminal, and otherwise prints a line when a node enters a phase. */
class Display {
  readonly #console: Console
  readonly #canvas: Canvas
  readonly #printed = new Map<string, string>()

  constructor(console: Console) {
    this.#console = console
    this.#canvas = new Canvas(console)
  }

  show(rollout: RolloutJson, status: string): void {
    if (this.#console.isTerminal) return this.#draw(rollout, status)
    // One node's attempt ends before the next begins, even if one poll reports both.
    for (const node of rollout.Nodes.toSorted(upgradedFirst)) {
      // A new leader reports every node as pending until it has asked it.
      if (node.Phase !== 'pending') this.#print(node.ID, node.Phase, nodeLine(node))
    }
    if (status !== '') this.#print('', status, status)
  }

  #draw(rollout: RolloutJson, status: string): void {
    const room = Math.max(1, (this.#console.size?.().rows ?? 24) - 4)
    const { Nodes: nodes } = rollout
    const shown = nodes.length <= room ? nodes : nodes.toSorted(byUrgency).slice(0, room)
    const width = Math.max(...shown.map(({ Name }) => Name.length))
    this.#canvas.draw([
      ...shown.map((node) => nodeLine(node, width)),
      ...(shown === nodes ? [] : [`… and ${nodes.length - room} more`]),
      ...(rollout.Settled ? [] : [summaryText(rollout) + (status && `; ${status}`)]),
    ])
  }

  #print(key: string, state: string, line: string): void {
    if (this.#printed.get(key) === state) return
    this.#printed.set(key, state)
    this.#console.write(`${printableLine(line)}\n`)
  }
}

function nodeLine(node: NodeProgressJson, width = 0): string {
  return `${`${node.Name}:`.padEnd(width + 1)} ${phaseText(node)}`
}

function upgradedFirst(a: NodeProgressJson, b: NodeProgressJson): number {
  return Number(b.Phase === 'upgraded') - Number(a.Phase === 'upgraded')
}

function byUrgency(a: NodeProgressJson, b: NodeProgressJson): number {
  return URGENCY.indexOf(b.Phase) - URGENCY.indexOf(a.Phase)
}
