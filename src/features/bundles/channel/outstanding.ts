/** Names the sites and nodes that a stack's version has yet to reach. */
import { byName } from '../../../base/wording.ts'
import { outstandingNodes, outstandingText } from '../../../control/state/late-slots.ts'
import { censusNote, siteCensus } from '../../../control/state/site-state.ts'
import { siteOf } from '../../../store/specs/node-labels.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import type { Session } from './session.ts'

/** Appends them to a message that reports success. */
export function withOutstanding(
  { store, name }: Pick<Session, 'store' | 'name'>,
  message: string,
): string {
  const services = store.list('services').filter(({ spec }) => spec.Labels?.[STACK_LABEL] === name)
  const absent = new Set(services.flatMap((each) => siteCensus(store, each)?.unavailable ?? []))
  const sites = [...absent].toSorted(byName)
  const nodes = [...new Set(services.flatMap((each) => outstandingNodes(store, each)))]
    .filter((node) => !absent.has(siteOf(node)))
    .toSorted((a, b) => byName(a.description.hostname, b.description.hostname))
  return [
    message,
    ...(sites.length > 0 ? [censusNote({ sites, unavailable: sites })] : []),
    ...(nodes.length > 0 ? [outstandingText(nodes)] : []),
  ].join('; ')
}
