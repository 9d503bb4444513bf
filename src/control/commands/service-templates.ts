/**
 * Refuses a spec whose templates the nodes could not expand, before it stops any task. The result
 * can depend on the slot and the node, so a template must work for the tasks that exist, and for
 * the first and the last slot on at least one node. A node label that is missing on a node without
 * a task gives only a warning, because nodes are often labelled after the service is deployed.
 */
import { preconditionError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import { features, requiredRelease } from '../../store/features.ts'
import type { FileReference } from '../../store/specs/file-references.ts'
import { isNodeLabelProblem } from '../../store/specs/node-label-templates.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import {
  LITERAL_BRACES_ADVICE,
  SAMPLE_LABEL,
  sampleValues,
  templateProblems,
} from '../../store/specs/template-checks.ts'
import type { TemplateValues } from '../../store/specs/task-templates.ts'
import type { ReadFile } from '../../store/specs/template-checks.ts'
import { noDataKeyError } from '../../store/tables/manager-keys.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceError, WARNING_NAMES_MAX, namedList } from '../model/messages.ts'
import { replicasOf } from '../model/service-mode.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { shouldRun } from '../model/task-state.ts'
import { contentOf } from './secret-commands.ts'
import { withTimeLimit } from '../../base/time-limit.ts'

/** Limits the tasks and the nodes that are tried, because each expansion blocks the daemon. */
const SAMPLES_MAX = 16

interface TemplateCheck {
  /** The service to update. It may keep its problems, so that it can still be scaled down. */
  readonly service?: Service | undefined
  /** Returns the content that a rotation is about to give to a secret or config. */
  readonly nextContent?: (reference: FileReference) => Uint8Array | undefined
}

/** @throws INVALID_ARGUMENT, FAILED_PRECONDITION, or UNAVAILABLE without the data key */
export function assertValidTemplates(
  store: StoreView,
  spec: ServiceSpec,
  check: TemplateCheck = {},
): void {
  withTimeLimit(`service "${spec.Name}": templates`, () => checkTemplates(store, spec, check))
}

function checkTemplates(store: StoreView, spec: ServiceSpec, check: TemplateCheck): void {
  const { service } = check
  assertNodeLabelsAllowed(store, spec, check)
  const problems = findProblems(store, spec, check)
  if (problems.length === 0) return
  const existing = service === undefined ? [] : findProblems(store, service.spec, { service })
  const problem = problems.find((candidate) => !existing.includes(candidate))
  if (problem === undefined) return
  const advice = isNodeLabelProblem(problem) ? '' : `; ${LITERAL_BRACES_ADVICE}`
  throw serviceError(spec, `${problem}${advice}`)
}

function assertNodeLabelsAllowed(store: StoreView, spec: ServiceSpec, check: TemplateCheck): void {
  if (features(store).nodeLabelTemplates) return
  if (!needsLabels(spec, fileReader(store, check))) return
  if (check.service && needsLabels(check.service.spec, fileReader(store, {}))) return
  const release = requiredRelease('nodeLabelTemplates')
  throw preconditionError(
    `service "${spec.Name}": node labels in templates need Skein ${release} or later on every ` +
      'node; to see which nodes are older, run: skein swarm upgrade',
  )
}

function needsLabels(spec: ServiceSpec, read: ReadFile): boolean {
  const { ContainerSpec: container } = spec.TaskTemplate
  const values = sampleValues(spec)
  const without = templateProblems(container, { ...values, nodeLabels: undefined }, read)
  return without.length > 0 && templateProblems(container, values, read).length < without.length
}

/** Warns about the nodes that could get a task, but lack a label that its templates require. */
export function nodeLabelWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const required = new Set<string>()
  const sampleLabel = (name: string): string => {
    required.add(name)
    return SAMPLE_LABEL
  }
  const values = { ...sampleValues(spec), nodeLabels: { labels: {}, sampleLabel } }
  withTimeLimit(`service "${spec.Name}": templates`, () =>
    templateProblems(spec.TaskTemplate.ContainerSpec, values, fileReader(store, {})),
  )
  return [...required].slice(0, WARNING_NAMES_MAX).flatMap((label) => {
    const names = eligibleNodes(store, spec)
      .filter((node) => node.spec.Availability !== 'drain' && !hasLabel(node, label))
      .map(({ description }) => description.hostname)
    if (names.length === 0) return []
    const list = namedList('node', names.toSorted(byName), WARNING_NAMES_MAX)
    const problem = `tasks cannot start there without the label ${JSON.stringify(label)}`
    const advice = 'a template reads it, so add it or exclude such nodes with a constraint'
    return `${list}: ${problem}; ${advice}`
  })
}

function hasLabel({ spec }: Node, label: string): boolean {
  return Object.hasOwn(spec.Labels ?? {}, label)
}

function eligibleNodes(store: StoreView, spec: ServiceSpec): readonly Node[] {
  const nodes = store.list('nodes').filter((node) => meetsPlacement(spec.TaskTemplate, node))
  return isPerSite(store, spec) ? nodes.filter((node) => siteOf(node) !== '') : nodes
}

function findProblems(store: StoreView, spec: ServiceSpec, check: TemplateCheck): string[] {
  const { ContainerSpec: container } = spec.TaskTemplate
  const read = fileReader(store, check)
  const problemsAt = (slot: number, node?: Node, real?: Partial<TemplateValues>): string[] =>
    templateProblems(container, { ...sampleValues(spec, slot, node), ...real }, read).map(
      ({ field, name, message }) => `${`${field} ${name}`.trimEnd()}: ${message}`,
    )
  const nodes = eligibleNodes(store, spec)
  const ofSlots = [...new Set([1, Math.max(1, replicasOf(spec))])].flatMap((slot) => {
    const works = nodes.slice(0, SAMPLES_MAX).some((node) => problemsAt(slot, node).length === 0)
    return works ? [] : problemsAt(slot, nodes[0])
  })
  const tasks = store.find('tasks', 'serviceId', check.service?.id ?? '').filter(shouldRun)
  const ofTasks = tasks.slice(0, SAMPLES_MAX).flatMap(({ slot, nodeId }) => {
    const node = nodes.find(({ id }) => id === nodeId)
    if (node === undefined || (slot > replicasOf(spec) && !isPerSite(store, spec))) return []
    const found = problemsAt(slot, node, { nodeLabels: { labels: node.spec.Labels ?? {} } })
    const { hostname } = node.description
    return found.map((text) => (isNodeLabelProblem(text) ? `on node ${hostname}, ${text}` : text))
  })
  return [...ofSlots, ...ofTasks]
}

function fileReader(store: StoreView, { nextContent }: TemplateCheck): ReadFile {
  return (reference) => {
    const file = store.get(`${reference.kind}s`, reference.id)
    if (file === undefined) return undefined
    const content = (): Uint8Array => {
      const bytes = nextContent?.(reference) ?? contentOf(file)
      if (bytes === undefined) throw noDataKeyError()
      return bytes
    }
    return { content, isTemplate: file.spec.Templating?.Name === 'golang' }
  }
}
