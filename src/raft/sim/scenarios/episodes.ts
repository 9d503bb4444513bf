/**
 * Generates the actions for each scenario (`scenario-bias.ts`). They are ordinary actions, so the
 * shrinker can remove them individually. Times are in election timeouts from the start of the
 * scenario.
 */
import type { Dice } from '../dice.ts'
import { OPERATOR_EPISODES } from './operator-episodes.ts'
import { electionMs, type Plan } from '../plan.ts'
import { SIDE_MASKS } from '../schedule.ts'
import { EpisodeBuilder } from '../episode-builder.ts'
import type { Episode } from '../episode-builder.ts'
import type { Action, Shape } from './actions.ts'
import type { Focus } from './foci.ts'

/** Mean time between two occurrences of a scenario, in election timeouts. */
const EPISODE_GAP = 4
/** Probability that a scenario is still running when the liveness phase heals the cluster. */
const FINALE_CHANCE = 0.6

/** Adds repeated occurrences of the plan's scenario to `actions`. */
export function addEpisodes(actions: readonly Action[], plan: Plan, dice: Dice): readonly Action[] {
  const { focus, timeouts } = plan
  if (focus === undefined) return actions
  const added: Action[] = []
  const play = (at: number): void => EPISODES[focus](new EpisodeBuilder(dice, plan, { at, added }))
  const gap = dice.between(0.7, 1.5) * EPISODE_GAP
  for (let at = 2; at < timeouts; at += LENGTHS[focus] + dice.exponential(gap)) play(at)
  if (dice.chance(FINALE_CHANCE)) play(timeouts - dice.between(0.2, 1) * LENGTHS[focus])
  const endMs = timeouts * electionMs(plan)
  const inTime = added.filter(({ atMs }) => atMs < endMs)
  return [...actions, ...inTime].toSorted((a, b) => a.atMs - b.atMs)
}

/** Length of the interesting part of each scenario, in election timeouts. */
const LENGTHS: { readonly [focus in Focus]: number } = {
  stranded: 4,
  flapping: 8,
  slowMachine: 3,
  impatient: 3,
  reshaping: 3.5,
  lateAnswers: 2,
  slowWinner: 2,
  standoff: 10,
  lastWord: 4,
  clocksApart: 4,
  halfHeard: 7,
  broughtState: 4,
}

const EPISODES: { readonly [focus in Focus]: Episode } = {
  stranded(episode) {
    const { dice } = episode
    const length = dice.between(1.5, 6)
    episode.isolate(0, 'leader', length)
    for (let after = 0.01; after < 0.8; after += dice.exponential(0.2)) {
      episode.write(after, 'leader', dice.integer(1, 20))
    }
    // By this time another node is the leader.
    for (let after = 1.5; after < length; after += dice.exponential(0.5)) {
      episode.write(after, 'leader', dice.integer(1, 20))
    }
  },

  flapping(episode) {
    const { dice } = episode
    if (dice.chance(0.6)) return rotateLeadership(episode)
    episode.slowDisk(0, dice.chance(0.5) ? 'leader' : episode.anyNode(), dice.between(2, 8), 10)
    episode.write(0.01, 'leader', dice.integer(1, 3))
    episode.add({
      atMs: episode.atMs(0.02),
      type: 'storm',
      machines: dice.integer(0, SIDE_MASKS - 1),
      loss: dice.pick([0, 0.3, 0.7]),
      blackHole: dice.chance(0.7),
      forMs: dice.between(3, 9) * episode.unitMs,
    })
    for (let after = 0.05; after < 8; after += dice.between(1, 2.5)) {
      episode.isolate(after, 'leader', dice.between(0.8, 1.5))
      episode.write(after + dice.between(0.5, 2), 'leader', dice.integer(1, 3))
    }
  },

  slowMachine(episode) {
    const { dice } = episode
    episode.write(0, 'leader', dice.integer(1, 12))
    episode.change(0.05, dice.pick(['learner', 'voter', 'promote', 'demote', 'remove']))
    episode.write(0.1, 'leader', dice.integer(0, 5))
    const forMs = dice.between(0.01, 0.5) * episode.unitMs
    const atMs = episode.atMs(dice.between(0.2, 2))
    if (dice.chance(0.5)) episode.add({ atMs, type: 'blackout', forMs })
    else episode.crash(dice.between(0.2, 2), 'leader', dice.between(0.1, 3))
  },

  impatient(episode) {
    const { dice } = episode
    episode.slowDisk(0, 'leader', dice.between(0.5, 4), 6)
    for (let after = 0.01; after < 4; after += dice.exponential(0.3)) {
      episode.write(after, 'leader', dice.integer(1, 3))
    }
  },

  reshaping(episode) {
    const { dice, delay } = episode
    episode.change(0, dice.pick(['learner', 'learner', 'voter', 'remove']))
    episode.change(1.5, dice.pick(['swap', 'swap', 'swap', 'demote', 'remove', 'promote']))
    const after = 1.5 + dice.between(0, 6) * delay
    const length = dice.between(1, 6)
    const old = dice.integer(0, 5)
    if (dice.chance(0.5)) {
      // Messages in flight arrive, but the leader's later messages to old nodes are delayed.
      const [atMs, forMs] = [episode.atMs(1.5 + 0.2 * (after - 1.5)), length * episode.unitMs]
      for (let to = 0; to <= old; to += 1) {
        episode.add({ atMs, type: 'clog', from: 'leader', to, forMs })
      }
    } else {
      const shape = dice.pick<Shape>(['generations', 'generations', 'isolate', 'mute', 'split'])
      episode.partition(
        after,
        { shape, who: 'leader', sides: dice.integer(0, SIDE_MASKS - 1) },
        length,
      )
    }
    for (let write = after; write < after + 4; write += dice.exponential(0.3)) {
      episode.write(write, dice.chance(0.5) ? 'leader' : episode.anyNode(), 1)
    }
  },

  lateAnswers(episode) {
    const { dice } = episode
    const reader = episode.anyNode()
    for (let restart = 0; restart < 3; restart += 1) {
      const start = 2 * restart
      for (let after = start; after < start + 1.9; after += dice.exponential(0.1)) {
        episode.read(after, reader)
        if (dice.chance(0.3)) episode.write(after, 'leader', 1)
      }
      episode.crash(start + 1.95, reader, 0.02)
    }
  },

  slowWinner(episode) {
    const { dice } = episode
    const winner = episode.anyNode()
    episode.slowDisk(0, winner, dice.between(1, 6), 3)
    // Votes get through, but entries do not.
    if (dice.chance(0.6)) episode.blackHole(0, SIDE_MASKS - 1, 3)
    episode.add({ atMs: episode.atMs(0.001), type: 'transfer', who: winner })
    episode.crash(dice.between(0.02, 1), winner, dice.between(0, 0.1))
    episode.write(dice.between(0.1, 1), 'leader', 2)
  },

  standoff(episode) {
    const { dice } = episode
    episode.isolate(0, 'leader', 10)
    episode.write(0.01, 'leader', dice.integer(1, 12))
    episode.add({
      atMs: episode.atMs(0.02),
      type: 'storm',
      machines: SIDE_MASKS - 1,
      loss: dice.between(0.4, 0.8),
      blackHole: false,
      forMs: 12 * episode.unitMs,
    })
  },

  lastWord(episode) {
    const { dice } = episode
    // Get back to two voters if the previous occurrence left only one.
    episode.change(0, dice.pick(['promote', 'promote', 'learner']))
    episode.change(1, dice.pick(['promote', 'learner']))
    episode.change(2, dice.pick(['demote', 'demote', 'remove']))
    // The proposal is in flight. The leader's later messages are dropped, but it still receives
    // responses.
    const machines = SIDE_MASKS - 1 - (1 << dice.integer(0, episode.voters))
    const forMs = dice.between(0.3, 2) * episode.unitMs
    episode.add({
      atMs: episode.atMs(2.001),
      type: 'storm',
      machines,
      loss: 1,
      blackHole: false,
      forMs,
    })
    episode.write(2.002, 'leader', dice.integer(1, 3))
  },

  ...OPERATOR_EPISODES,
}

/**
 * Simulates two sites joined by a tunnel that drops large packets in one direction. Leadership
 * starts at a member with a slow disk, moves to a member that can reach only the slow one, and
 * finally moves to a member that has the slow member's entries.
 */
function rotateLeadership(episode: EpisodeBuilder): void {
  const { dice } = episode
  const [slow, second] = dice.pair(ROTATION_VOTERS)
  const near = (1 << slow) | (1 << second)
  episode.add({ atMs: episode.atMs(0), type: 'transfer', who: slow })
  episode.slowDisk(0.6, slow, dice.between(3, 10), 9)
  episode.blackHole(0.61, ~near & (SIDE_MASKS - 1), dice.between(6, 9))
  episode.partition(0.62, { shape: 'split', who: slow, sides: near }, 4)
  episode.write(0.63, slow, dice.integer(1, 3))
  const turn = dice.between(2.2, 3.5)
  episode.partition(turn, { shape: 'pair', who: 'leader', sides: slow }, 4)
  const next = turn + dice.between(0.2, 0.9)
  episode.isolate(next, 'leader', 3)
  episode.write(next + dice.between(1, 2.5), 'leader', 1)
}

/** Number of voters in a run where leadership rotates. */
const ROTATION_VOTERS = 5
