/**
 * Turns a seed into rounds of commands and faults. The plan does not depend on what the swarm does,
 * so a seed always repeats the same steps, although their timing varies.
 */
import assert from 'node:assert/strict'
import { seededRandom, type Random } from '../../src/base/random.ts'
import { PAIRED } from './workloads.ts'

export const MANAGERS = [0, 1, 2]
export const WORKERS = [3, 4]
export const NODES = [...MANAGERS, ...WORKERS]
export const PAIR_NODES = MANAGERS.slice(0, 2)

/** Each site has a manager and a worker, and the second one also has the third manager. */
export const SITES = ['north', 'south'] as const
export const [CANARY_SITE] = SITES

export function siteOf(node: string): (typeof SITES)[number] {
  return node === 'n1' || node === 'n4' ? 'north' : 'south'
}

export const FAULT_WEIGHTS = {
  'kill-daemon': 3,
  'kill-containers': 2,
  'pause-daemon': 2,
  'cut-power': 4,
  isolate: 3,
  'drop-incoming': 1,
  'drop-outgoing': 1,
  'cut-one-link': 1,
  'cut-off-two': 2,
  'fill-disk': 2,
  'fill-disk-and-kill-containers': 2,
  'replace-disk': 1,
  'replace-volume-disk': 1,
} as const

/** The faults of a swarm that consists of the pair. */
export const PAIR_FAULT_WEIGHTS = {
  'kill-daemon': 3,
  'pause-daemon': 1,
  'cut-power': 4,
  isolate: 1,
  unplug: 1,
  'cut-off-switch': 3,
} as const

export const COMMAND_WEIGHTS = {
  update: 5,
  'broken-update': 2,
  rollback: 2,
  scale: 2,
  drain: 4,
  rotate: 2,
  prune: 2,
  recreate: 2,
  rejoin: 1,
  'run-job': 1,
  deploy: 1,
  /** Every run has exactly one. */
  release: 0,
} as const

/** The commands for the service with a standby. */
export const PAIR_COMMAND_WEIGHTS = {
  update: 4,
  'broken-update': 1,
  rollback: 1,
  drain: 1,
  recreate: 1,
  hold: 2,
  'release-holds': 3,
  'take-over': 5,
} as const

/** A round has one command from each list, in this order. */
export const FEATURE_COMMAND_KINDS = [
  ['scale-sites'],
  ['canary-to-promote', 'canary-to-abort', 'broken-canary', 'canary-to-promote'],
  ['publish', 'publish', 'publish-broken'],
  ['abandon-deployment', 'broken-migration', 'deploy', 'deploy', 'deploy'],
  ['kill-client', 'race-deployments', 'cancel-deployment', 'roll-back-stack', 'detach-deployment'],
  ['decide-canary'],
] as const

/** A round begins with one of these running out of disk space. */
export const TRANSFERS = ['move', 'copy', 'standby', 'backup'] as const

/** One of these follows each round, before the drills of the pair. */
export const FEATURE_DRILL_KINDS = [
  'restore',
  'restore',
  'update-offline-site',
  'restore',
  'lose-two-managers',
] as const

/** The drills in which a takeover could cost more data than the fault. */
const DATA_DRILLS = [
  'kill-primary-daemon',
  'cut-in-turn',
  'cut-off-standby',
  'cut-off-primary',
  'reboot-alone',
] as const

/** A round ends with one drill from each list. */
export const DRILL_KINDS = [
  ['cut-primary', 'cut-primary-without-quorum'],
  ['unplug-primary', 'unplug-standby', 'cut-both', 'empty-copy', 'requested-takeover'],
  DATA_DRILLS,
] as const

export const PAIR_DRILL_KINDS = [
  ['cut-primary', 'unplug-primary', 'unplug-standby', 'cut-both', 'requested-takeover'],
  DATA_DRILLS,
] as const

export type DrillKind = (typeof DRILL_KINDS)[number][number]
export type FeatureDrillKind = (typeof FEATURE_DRILL_KINDS)[number]
export type Transfer = (typeof TRANSFERS)[number]
export type FaultKind =
  | keyof typeof FAULT_WEIGHTS
  | keyof typeof PAIR_FAULT_WEIGHTS
  | 'cut-off-site'
export type CommandKind =
  | keyof typeof COMMAND_WEIGHTS
  | keyof typeof PAIR_COMMAND_WEIGHTS
  | (typeof FEATURE_COMMAND_KINDS)[number][number]

/** A step makes its further choices from its own `seed`. A command's node is a manager. */
export type Step =
  | {
      readonly type: 'fault'
      readonly kind: FaultKind
      readonly node: number
      readonly seed: number
    }
  | {
      readonly type: 'command'
      readonly kind: CommandKind
      /** Without it, the command picks a service. */
      readonly service?: string
      readonly node: number
      readonly seed: number
    }
  | { readonly type: 'recover'; readonly node: number }
  | { readonly type: 'wait'; readonly durationMs: number }

const FAULTS_PER_ROUND = 6
const PAIR_FAULTS_PER_ROUND = 10
/** Two faulty managers lose the quorum. */
const FAULTY_NODES_MAX = 2
/** Some faults end before anyone notices, and some outlast failure detection and a lease. */
const FAULT_WAITS_MS = [0, 500, 2_000, 4_000, 8_000, 16_000]
/** A takeover takes about 7 s. */
const PAIR_FAULT_WAITS_MS = [0, 500, 2_000, 4_000, 9_000, 14_000]
/** Short, so that the next fault hits the command's effects halfway. */
const COMMAND_WAITS_MS = [0, 0, 300, 1_000, 2_500]
/** The node cannot have another fault until it has recovered from one of these. */
const STOPS_DAEMON = /-daemon$|^cut-power$|^replace-/

export function planRun(seed: number, faults: number): Step[][] {
  const random = seededRandom(seed)
  const rounds = Math.ceil(faults / FAULTS_PER_ROUND)
  // A separate generator keeps a shorter run a prefix of a longer one, apart from the release.
  const releaseRound = seededRandom(seed + 1).integer(rounds)
  // Another one lets the pair's commands change without affecting the seeds in `bugs.ts`.
  const pairRandom = seededRandom(seed + 2 ** 30)
  const featureRandom = seededRandom(seed + 2 ** 29)
  return Array.from({ length: rounds }, (_, round) => {
    const general = planRound(random, Math.min(FAULTS_PER_ROUND, faults - round * FAULTS_PER_ROUND))
    const steps = addCommands(
      general.flatMap((step) => [...planPairCommand(pairRandom, step), step]),
      planRotation(FEATURE_COMMAND_KINDS, seed, round),
      featureRandom,
    )
    if (round === releaseRound) steps.unshift({ type: 'command', kind: 'release', node: 0, seed })
    return steps
  })
}

/** Plans a run on two machines. It has no commands, because most faults cost the quorum. */
export function planPairRun(seed: number, faults: number): Step[][] {
  const random = seededRandom(seed)
  return Array.from({ length: Math.ceil(faults / PAIR_FAULTS_PER_ROUND) }, (_, round) =>
    planPairRound(random, Math.min(PAIR_FAULTS_PER_ROUND, faults - round * PAIR_FAULTS_PER_ROUND)),
  )
}

/** Takes one entry from each list in turn, so that five rounds include them all. */
export function planRotation<L extends readonly (readonly string[])[]>(
  lists: L,
  seed: number,
  round: number,
): L[number][number][] {
  return lists.flatMap((kinds) => kinds[(seed + round) % kinds.length] ?? [])
}

/** Puts each command next to a random other one, whose manager has no fault at that point. */
function addCommands(
  steps: readonly Step[],
  kinds: readonly CommandKind[],
  random: Random,
): Step[] {
  const commands = [...steps.keys()].filter((index) => steps[index]?.type === 'command')
  const places = kinds.map(() => pick(random, commands)).toSorted((a, b) => a - b)
  return steps.flatMap((step, index): Step[] => {
    if (step.type !== 'command') return [step]
    const added = kinds.filter((_, position) => places[position] === index)
    const { type, node } = step
    return [step, ...added.map((kind) => ({ type, kind, node, seed: random.integer(2 ** 31) }))]
  })
}

function planPairCommand(random: Random, next: Step): Step[] {
  if (next.type !== 'command' || random.integer(2) > 0) return []
  const kind = pickWeighted(random, PAIR_COMMAND_WEIGHTS)
  return [{ ...next, kind, service: PAIRED, seed: random.integer(2 ** 31) }]
}

function planRound(random: Random, faults: number): Step[] {
  const steps: Step[] = []
  const faulty = new Map<number, FaultKind>()
  const newSeed = (): number => random.integer(2 ** 31)
  const canFail = (node: number): boolean => !STOPS_DAEMON.test(faulty.get(node) ?? '')
  // A second lost disk could destroy the quorum for good.
  let replaced: number | undefined
  for (let count = 0; count < faults; count += 1) {
    for (const node of faulty.keys()) {
      if (faulty.size < FAULTY_NODES_MAX && random.integer(3) > 0) continue
      faulty.delete(node)
      steps.push({ type: 'recover', node })
    }
    for (let commands = 1 + random.integer(2); commands > 0; commands -= 1) {
      const node = pick(
        random,
        MANAGERS.filter((index) => !faulty.has(index) && index !== replaced),
      )
      const kind = pickWeighted(random, COMMAND_WEIGHTS)
      steps.push({ type: 'command', kind, node, seed: newSeed() })
    }
    steps.push({ type: 'wait', durationMs: pick(random, COMMAND_WAITS_MS) })
    const node = pick(random, NODES.filter(canFail))
    const weights = { ...FAULT_WEIGHTS, ...(replaced !== undefined && { 'replace-disk': 0 }) }
    const kind = pickWeighted(random, weights)
    if (kind === 'replace-disk') replaced = node
    faulty.set(node, kind)
    steps.push({ type: 'fault', kind, node, seed: newSeed() })
    steps.push({ type: 'wait', durationMs: pick(random, FAULT_WAITS_MS) })
  }
  return [...steps, ...[...faulty.keys()].map((node): Step => ({ type: 'recover', node }))]
}

/** A machine has one fault at a time, which often outlasts the start of its partner's. */
function planPairRound(random: Random, faults: number): Step[] {
  const steps: Step[] = []
  const faulty = new Set<number>()
  const recover = (node: number): void => {
    if (faulty.delete(node)) steps.push({ type: 'recover', node })
  }
  for (let count = 0; count < faults; count += 1) {
    const node = pick(random, PAIR_NODES)
    for (const other of faulty) if (other === node || random.integer(2) === 0) recover(other)
    if (faulty.size === 0) steps.push({ type: 'wait', durationMs: pick(random, COMMAND_WAITS_MS) })
    faulty.add(node)
    steps.push({ type: 'fault', kind: pickWeighted(random, PAIR_FAULT_WEIGHTS), node, seed: 0 })
    steps.push({ type: 'wait', durationMs: pick(random, PAIR_FAULT_WAITS_MS) })
  }
  for (const node of faulty) recover(node)
  return steps
}

export function pick<T>(random: Random, choices: readonly T[]): T {
  const choice = choices[random.integer(choices.length)]
  assert(choice !== undefined)
  return choice
}

function pickWeighted<K extends string>(random: Random, weights: Readonly<Record<K, number>>): K {
  const kinds = Object.keys(weights) as K[]
  return pick(
    random,
    kinds.flatMap((kind) => Array.from({ length: weights[kind] }, () => kind)),
  )
}
