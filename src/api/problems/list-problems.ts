/** Derives the problems from this node's replica and from its own state. It needs no data key. */
import type { StoreView } from '../../store/view.ts'
import { imageProblems } from './image-problems.ts'
import type { Problem } from './problem.ts'
import { ServiceSurvey } from './service-survey.ts'
import { localReport, swarmReport } from './status-report.ts'
import type { StatusReport } from './status-report.ts'
import { localFacts, nodeFacts } from './store-facts.ts'
import type { ProblemSources } from './store-facts.ts'

/** The API, metrics and alerts share one survey, so that they agree on when a crash loop ends. */
const surveys = new WeakMap<StoreView, ServiceSurvey>()

/** Returns the swarm's problems on a manager, and only the node's own on any other node. */
export function listProblems(components: ProblemSources): Promise<readonly Problem[]> {
  return Promise.resolve().then(() => statusReport(components).Problems)
}

export function statusReport(components: ProblemSources): StatusReport {
  const { swarm, clock, pullPolicy } = components
  const local = localFacts(components)
  const store = components.context()?.store
  if (store === undefined || !swarm.status().controlAvailable) return localReport(local)
  const survey = surveys.get(store) ?? new ServiceSurvey({ store, clock })
  surveys.set(store, survey)
  const services = survey.services()
  const nowMs = clock.wallMs()
  const nodes = store.list('nodes').map((node) => nodeFacts(node, swarm))
  const images = imageProblems({ store, pullPolicy, nowMs }, services)
  return swarmReport(local, { nodes, services, imageProblems: images }, nowMs)
}
