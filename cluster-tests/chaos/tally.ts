/** Counts what has happened to each feature, so that a run shows what it has really covered. */

const EVENTS = {
  deployments: [
    'started',
    'finished',
    'stopped by a failed migration',
    'clients killed',
    'raced',
    'cancelled',
    'detached',
    'rolled back',
    'found incomplete',
  ],
  channel: ['published', 'applied', 'rolled back'],
  canaries: ['started', 'promoted', 'aborted', 'failed'],
  sites: ['scaled', 'updated while offline'],
  'host ports': ['found open', 'found closed'],
  backups: ['snapshots', 'restores', 'interrupted restores'],
  managers: ['replaced'],
  'large volumes': ['move', 'copy', 'standby', 'backup', 'found intact'],
} as const

type Topic = keyof typeof EVENTS

export class Tally {
  readonly #counts = new Map<string, number>()

  add<T extends Topic>(topic: T, event: (typeof EVENTS)[T][number], count = 1): void {
    this.#counts.set(`${topic} ${event}`, this.#count(topic, event) + count)
  }

  /** Returns a line for each feature, which also names the events that never happened. */
  lines(): string[] {
    return Object.entries(EVENTS).map(([topic, events]) => {
      const counts = events.map((event) => `${event} ${this.#count(topic, event)}`)
      return `${topic}: ${counts.join(', ')}`
    })
  }

  #count(topic: string, event: string): number {
    return this.#counts.get(`${topic} ${event}`) ?? 0
  }
}
