/** Scenarios that involve operator actions or lease reads (see `scenario-actions.ts`). */
import { LEASE_DRIFT } from './operations.ts'
import type { EpisodeBuilder, Episode } from '../episode-builder.ts'
import type { Shape, Prelude } from './actions.ts'
import type { OPERATOR_FOCI } from './foci.ts'

/** How long some voters are cut off from the leader, in election timeouts. */
const CUT_OFF_TIMEOUTS = 6

export const OPERATOR_EPISODES: { readonly [focus in (typeof OPERATOR_FOCI)[number]]: Episode } = {
  clocksApart(episode) {
    const { dice } = episode
    for (let node = 0; node < episode.voters; node += 1)
      setClockRate(episode, node, 1 + LEASE_DRIFT)
    setClockRate(episode, 'leader', 1 - LEASE_DRIFT)
    cutLeader(episode, dice.between(0.5, 1.5), dice.pick(['nothing', 'nothing', 'reset']))
  },

  halfHeard(episode) {
    const { dice } = episode
    const first = episode.anyNode()
    const forMs = CUT_OFF_TIMEOUTS * episode.unitMs
    for (let lost = first; lost < first + episode.voters / 2 - 1; lost += 1) {
      episode.add({ atMs: episode.atMs(0), type: 'clog', from: 'leader', to: lost, forMs })
      episode.add({ atMs: episode.atMs(0), type: 'clog', from: lost, to: 'leader', forMs })
    }
    cutLeader(
      episode,
      dice.between(1.5, CUT_OFF_TIMEOUTS - 1),
      dice.pick(['restartHearing', 'reset']),
    )
  },

  broughtState(episode) {
    const { dice } = episode
    const kind = dice.pick(['growth', 'growth', 'swap', 'deposed'])
    if (kind === 'growth') duringGrowth(episode)
    else if (kind === 'swap') {
      episode.change(0, 'learner')
      episode.change(2.5, 'swap')
      restore(episode, 2.5 + dice.between(0, 3) * episode.delay)
    } else {
      restore(episode, 0.1)
      const length = dice.between(1, 4)
      const shape = dice.pick<Shape>(['isolate', 'deaf', 'mute'])
      episode.partition(dice.between(0.1, 0.6), { shape, who: 'leader', sides: 0 }, length)
    }
  },
}

/** Adds a voter with an empty disk and restores a state before the voter has received anything. */
function duringGrowth(episode: EpisodeBuilder): void {
  const { dice } = episode
  // If there are several voters, take one down so that the new one is needed for quorum.
  if (episode.voters > 1 && dice.chance(0.7))
    episode.crash(0, episode.anyNode(), dice.between(4, 40))
  episode.slowDisk(1, 'leader', dice.between(0.02, 0.3), dice.between(0.5, 2))
  episode.write(1.2, 'leader', dice.integer(1, 12))
  episode.change(1.25, 'voter')
  restore(episode, 1.25 + dice.pick([0, 0, dice.between(0, 2)]) * episode.delay)
}

function restore(episode: EpisodeBuilder, after: number): void {
  const gapMs = episode.dice.pick([0, 0.01, 0.1]) * episode.unitMs
  episode.add({ atMs: episode.atMs(after), type: 'restore', fate: 'whole', gapMs })
}

function setClockRate(episode: EpisodeBuilder, who: number | 'leader', rate: number): void {
  episode.add({ atMs: episode.atMs(0), type: 'clock', who, rate, leapMs: 0 })
}

/** Isolates the leader from all other nodes while its clients keep sending it requests. */
function cutLeader(episode: EpisodeBuilder, after: number, prelude: Prelude): void {
  const forMs = episode.unitMs * episode.dice.between(1.5, 3)
  const cut = {
    prelude,
    who: episode.anyNode(),
    key: episode.key(),
    delayMs: 0,
    forMs,
    wallBackMs: 0,
  }
  episode.add({ atMs: episode.atMs(after), type: 'cutLeader', ...cut })
}
