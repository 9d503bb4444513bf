/**
 * Sequences of events that chance alone would hardly produce, each of which leads to a rare rule.
 * They happen to a service of their own, amid the other events of the world.
 */
import * as fc from 'fast-check'
import type { Deployment } from './deployments.ts'
import type { Event } from './events.ts'

const NAME = 'guest'
const PAIR = { labels: ['skein.standby=5s'], avoids: 'n0' }

function story(deployment: Omit<Deployment, 'name'>, ...events: Event[]): Event[] {
  const start: Event = ['deploy', { name: NAME, onFailure: 'pause', ...deployment }]
  return [start, ['wait', 600], ...events, ['wait', 600], ['remove', NAME], ['heal']]
}

const STORIES: Readonly<Record<string, Event[]>> = {
  'a late update fails': story(
    { mode: 'global' },
    ['cut off', 'n1'],
    ['wait', 12_000],
    ['update', NAME],
    ['wait', 3_000],
    ['repair', 'n1'],
    ['break', 'n1', 1],
    ['wait', 3_000],
  ),
  'a rebalanced replica fails': [
    ['pause', 'n1'],
    ...story({ replicas: 6 }, ['activate', 'n1'], ['break', 'n1', 1], ['rebalance', NAME]),
  ],
  'a drain follows a failed update': story(
    { order: 'start-first' },
    ['update badly', NAME],
    ['wait', 600],
    ['drain', NAME],
  ),
  'a task ends for good': story({ isRestarted: false }, ['kill', NAME]),
  'a node loses data that has a copy': story(
    { volume: 'g', labels: ['skein.volumes.copy=*/20 * * * * *'], avoids: 'n0' },
    ['wait', 3_000],
    ['replace disk', NAME],
    ['wait', 70_000],
  ),
  'a node loses a device': [
    ['plug devices in'],
    ...story({ awaitsDevice: true }, ['unplug device', NAME], ['wait', 20_000]),
  ],
  'a standby is rejected': [
    ['pause', 'n1'],
    ...story(PAIR, ['break', 'n1'], ['activate', 'n1'], ['wait', 45_000]),
  ],
  'a pair gets a new delay, and swaps twice while it is offline': story(
    { ...PAIR, labels: ['skein.standby=on'] },
    ['deploy', { name: NAME, ...PAIR }],
    ['wait', 600],
    ['cut uplink', NAME],
    ['swap power'],
    ['wait', 20_000],
    ['swap power'],
    ['wait', 20_000],
    ['heal'],
  ),
  'a service is restored from a backup': story({ mode: 'global', isRestored: true }),
}

export const anyStory: fc.Arbitrary<Event[]> = fc.constantFrom(...Object.values(STORIES))
