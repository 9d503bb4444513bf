/**
 * Groups the recordings into sequences that can be replayed separately. Each sequence states how
 * many nodes it needs, and `ReplayCluster` sets up the swarm accordingly.
 */

/** An inclusive range of recording numbers. */
type Range = readonly [first: number, last: number]

interface Sequence {
  readonly name: string
  /** Number of nodes in the swarm at the start; 0 means no swarm. */
  readonly nodes: 0 | 1 | 2 | 3
  /** A service that must already exist. */
  readonly service?: string
  /** Earlier sequences that leave behind a node label or a volume, which this one lists. */
  readonly requires?: readonly string[]
  readonly recordings: readonly Range[]
}

export const SEQUENCES: readonly Sequence[] = [
  {
    name: 'alone',
    nodes: 0,
    recordings: [
      [0, 31],
      [92, 103],
    ],
  },
  { name: 'containers', nodes: 0, recordings: [[50, 91]] },
  { name: 'swarm', nodes: 0, recordings: [[200, 213]] },
  {
    name: 'nodes',
    nodes: 1,
    recordings: [
      [220, 241],
      [280, 286],
    ],
  },
  { name: 'services', nodes: 3, recordings: [[250, 278]] },
  { name: 'events', nodes: 3, recordings: [[300, 300]] },
  {
    name: 'objects',
    nodes: 3,
    recordings: [
      [301, 336],
      [362, 366],
      [412, 414],
    ],
  },
  { name: 'modes', nodes: 3, requires: ['events'], recordings: [[340, 361]] },
  {
    name: 'stacks',
    nodes: 3,
    requires: ['events'],
    recordings: [
      [400, 411],
      [415, 416],
    ],
  },
  {
    name: 'versions',
    nodes: 2,
    requires: ['alone', 'events', 'objects', 'stacks'],
    recordings: [[500, 532]],
  },
  { name: 'raw', nodes: 2, requires: ['events'], service: 'rw', recordings: [[600, 629]] },
  { name: 'joins', nodes: 2, recordings: [[630, 634]] },
  // This one runs last because it changes the swarm's keys and settings.
  {
    name: 'keys',
    nodes: 3,
    recordings: [
      [430, 453],
      [458, 463],
    ],
  },
]

/** Recorded commands that are not replayed because a prerequisite is missing. */
export const NOT_REPLAYED = [
  'swarm init --force-new-cluster of a locked manager, which dockerd cannot finish (454 to 457)',
  'container sizes (53, 57)',
  'the full container details in `system df` (421)',
]

/**
 * Maps a recording's number to the index of the daemon that receives it. Unlisted recordings go to
 * the first daemon.
 */
const DAEMON_INDEXES: ReadonlyMap<number, number> = new Map([
  ...[220, 222, 223, 281, 282].map((number) => [number, 1] as const),
  ...[221, 224, 225, 284, 440, 441, 442, 443, 630, 632, 633, 634].map(
    (number) => [number, 2] as const,
  ),
])

/**
 * Recordings whose task data is unreliable. The recorded nodes shared one kernel, where stack
 * networks sometimes failed, and commands 261 and 509 ran in the middle of an update. Their task
 * states say nothing about dockerd's behaviour. Command 257 lists the tasks of one node, which
 * depend on how the scheduler breaks a tie.
 */
const UNRELIABLE: ReadonlySet<number> = new Set([
  257, 261, 402, 403, 405, 406, 408, 409, 410, 415, 416, 509,
])

/** Returns whether this field holds task data from one of the `UNRELIABLE` recordings. */
export function isUnreliable(name: string, at: string): boolean {
  return UNRELIABLE.has(recordingNumber(name)) && /^\/tasks |ServiceStatus|UpdateStatus/.test(at)
}

/** Parses the number at the start of a recording's name. */
export function recordingNumber(name: string): number {
  return Number(name.slice(0, 3))
}

/** Returns the index of the daemon that a recording is sent to. */
export function daemonIndex(name: string): number {
  return DAEMON_INDEXES.get(recordingNumber(name)) ?? 0
}

export function isInSequence(sequence: Sequence, name: string): boolean {
  const number = recordingNumber(name)
  return sequence.recordings.some(([first, last]) => number >= first && number <= last)
}
