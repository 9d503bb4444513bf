/** Says why the entries of some nodes are missing. */
import { nameList } from '../../base/wording.ts'
import type { UnansweredNodeJson } from './api-types.ts'

/** The reasons for one node and for several, by error code. */
export const FAILURES: Readonly<Record<string, { one: string; several: string }>> = {
  UNAVAILABLE: { one: 'it is unreachable', several: 'they are unreachable' },
  TIMED_OUT: { one: 'it did not respond in time', several: 'they did not respond in time' },
  UNIMPLEMENTED: {
    one: 'it runs a release without a timeline, or is still starting',
    several: 'they run a release without a timeline, or are still starting',
  },
}

/** Returns one warning for each reason. */
export function unansweredWarnings(unanswered: readonly UnansweredNodeJson[]): string[] {
  return [...Map.groupBy(unanswered, ({ Reason }) => Reason)].map(([reason, nodes]) => {
    const names = nodes.map(({ Node }) => Node)
    const { several = reason } = Object.values(FAILURES).find(({ one }) => one === reason) ?? {}
    const text = names.length > 1 ? several : reason
    return `the entries of ${nameList(names, 20)} are missing (${text})`
  })
}
