/** Sums up the daemon's list of problems in one sentence. */
import type { Problem } from '../../../../../api/problems/problem.ts'
import { nameList, pluralise } from '../../../../../base/wording.ts'
import { problemHeadline } from '../../swarm/problem-text.ts'
import { needsAttention, problemTone, serviceLabel } from '../../swarm/states.ts'
import type { StateLabel, Tone } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'

/** While one of these lasts, the node knows little about anything else. */
const OVERRIDING_KINDS: readonly Problem['Kind'][] = ['quorum-lost', 'no-leader']

/** `isLive` is false if the state is old. The sentence then makes no claim about the present. */
export function healthSentence(
  swarm: SwarmState,
  { isLive }: { readonly isLive: boolean },
): StateLabel {
  const { source, status } = swarm
  if (source.State !== 'active') {
    const text = problemHeadline({ Kind: 'node-error', Subject: source.Name, State: source.State })
    return {
      tone: source.State === 'error' || source.State === 'locked' ? 'bad' : 'idle',
      text: `${text}.`,
    }
  }
  const overriding = status.Problems.find(({ Kind }) => OVERRIDING_KINDS.includes(Kind))
  if (overriding !== undefined) {
    const text = source.IsManager
      ? problemHeadline(overriding)
      : `${source.Name} cannot reach a leader`
    return { tone: 'bad', text: `${text}, so the swarm’s current state is unknown.` }
  }
  if (!isLive) return { tone: 'warning', text: 'The swarm’s current state is unknown.' }
  return liveSentence(swarm)
}

function liveSentence(swarm: SwarmState): StateLabel {
  const { nodes, services, status } = swarm
  const tones = status.Problems.map(problemTone)
  const problemCount = status.Problems.filter(needsAttention).length
  const labels = [...services.values()].map((service) => serviceLabel(service, swarm).tone)
  const count = (...wanted: readonly Tone[]): number =>
    labels.filter((tone) => wanted.includes(tone)).length
  const down = [...nodes.values()].filter(({ State }) => State === 'down').length
  const { Sites: sites = [] } = status
  const offline = sites.filter(({ State }) => State === 'offline')
  const elsewhere = down - offline.reduce((sum, site) => sum + site.Nodes, 0)
  const clauses = [
    ...share(offline.length, sites.length, 'site', ['is offline', 'are offline']),
    ...share(elsewhere > 0 ? down : 0, nodes.size, 'node', ['is down', 'are down']),
    ...share(count('bad', 'warning'), services.size, 'service', [
      'needs attention',
      'need attention',
    ]),
  ]
  if (problemCount > 0) {
    const fallback = `the swarm is running, but has ${pluralise(problemCount, 'problem')}`
    return {
      tone: tones.includes('bad') ? 'bad' : 'warning',
      text: sentence(nameList(clauses) || fallback),
    }
  }
  const [busy] = share(count('busy'), services.size, 'service', ['is changing', 'are changing'])
  if (busy !== undefined) return { tone: 'busy', text: `The swarm is healthy, and ${busy}.` }
  const running = services.size === 0 ? 'no services' : pluralise(services.size, 'service')
  return {
    tone: 'good',
    text: `The swarm is healthy, with ${running} on ${pluralise(nodes.size, 'node')}.`,
  }
}

/** Returns a clause such as `1 of 5 nodes is down`, or no clause if the count is zero. */
function share(
  count: number,
  total: number,
  noun: string,
  [one, many]: readonly [string, string],
): readonly string[] {
  if (count === 0) return []
  if (total === 1) return [`the only ${noun} ${one}`]
  return [`${count} of ${total} ${noun}s ${count === 1 ? one : many}`]
}

function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`
}
