/** Combines what the two ends of each link report about it. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeResponse } from '../stats/stats-scope.ts'
import type { Aged, LinkReading } from '../../monitoring/survey/interfaces.ts'
import type { MeshLink } from './survey-json.ts'
import { sum } from '../../base/numbers.ts'

interface LinkEnd extends LinkReading {
  readonly pair: readonly [string, string]
  readonly ageMs: number
}

/** Links to nodes that are not members are dropped, because a worker's response is untrusted. */
export function meshLinks(
  store: Pick<StoreView, 'get'>,
  responses: readonly NodeResponse<Aged<readonly LinkReading[]>>[],
): readonly MeshLink[] {
  const isMember = (id: string): boolean => store.get('nodes', id) !== undefined
  const isDown = (id: string): boolean => store.get('nodes', id)?.status.state === 'down'
  const ends = responses.flatMap(({ node: { id }, value: { reading, ageMs } }) =>
    reading
      .filter(({ nodeId, via = nodeId }) => nodeId !== id && isMember(nodeId) && isMember(via))
      // An earlier reading can predate the death of the other end, by minutes on a metered link.
      .map((link) =>
        ageMs > 0 && isDown(link.nodeId) ? { nodeId: link.nodeId, isUp: false } : link,
      )
      .map((link): LinkEnd => {
        return { ...link, ageMs, pair: id < link.nodeId ? [id, link.nodeId] : [link.nodeId, id] }
      }),
  )
  return [...Map.groupBy(ends, ({ pair }) => pair.join(' '))]
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([, both]) => combine(store, both))
}

/** If the ends disagree about the link's route, the newer reading is used alone. */
function combine(store: Pick<StoreView, 'get'>, both: readonly LinkEnd[]): MeshLink {
  const newest = both.reduce((a, b) => (b.ageMs < a.ageMs ? b : a))
  const ends = both.filter((end) => wayOf(end) === wayOf(newest))
  const delays = ends.flatMap(({ delayMs }) => delayMs ?? [])
  const counts = ends.flatMap(({ packets }) => packets ?? [])
  const loss = {
    SentPackets: sum(counts.map(({ sent }) => sent)),
    RepeatedPackets: sum(counts.map(({ retransmitted }) => retransmitted)),
    PeriodMs: Math.max(...counts.map(({ periodMs }) => periodMs)),
  }
  return {
    Nodes: newest.pair,
    Way: wayOf(newest),
    IsMetered: newest.pair.flatMap((id) => store.get('nodes', id) ?? []).some(isMetered),
    ...withoutUndefined({
      Via: newest.via,
      DelayMs: delays.length === 0 ? undefined : Number((sum(delays) / delays.length).toFixed(2)),
      Loss: counts.length === 0 ? undefined : loss,
    }),
    AgeMs: Math.max(...ends.map(({ ageMs }) => ageMs)),
  }
}

function wayOf({ isUp, via }: LinkReading): MeshLink['Way'] {
  if (!isUp) return 'none'
  return via === undefined ? 'direct' : 'relayed'
}
