/**
 * Refuses a spec whose templates the nodes could not expand, before it stops any task. The result
 * can depend on the slot and the node, so a template must work for the tasks that exist, and for
 * the first and the last slot on at least one node.
 */
import { invalidArgument } from '../../base/errors.ts'
import type { FileReference } from '../../store/specs/file-references.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import {
  LITERAL_BRACES_ADVICE,
  sampleValues,
  templateProblems,
} from '../../store/specs/template-checks.ts'
import type { ReadFile } from '../../store/specs/template-checks.ts'
import { noDataKeyError } from '../../store/tables/manager-keys.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { replicasOf } from '../orchestrator/service-mode.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { shouldRun } from '../task-state.ts'
import { contentOf } from './secret-commands.ts'

/** Limits the tasks and the nodes that are tried, because each expansion blocks the daemon. */
const SAMPLES_MAX = 16

interface TemplateCheck {
  /** The service to update. It may keep its problems, so that it can still be scaled down. */
  readonly service?: Service | undefined
  /** Returns the content that a rotation is about to give to a secret or config. */
  readonly nextContent?: (reference: FileReference) => Uint8Array | undefined
}

/** @throws INVALID_ARGUMENT, or UNAVAILABLE while this manager lacks the data key */
export function assertValidTemplates(
  store: StoreView,
  spec: ServiceSpec,
  check: TemplateCheck = {},
): void {
  const { service } = check
  const problems = findProblems(store, spec, check)
  if (problems.length === 0) return
  const existing = service === undefined ? [] : findProblems(store, service.spec, { service })
  const problem = problems.find((candidate) => !existing.includes(candidate))
  if (problem === undefined) return
  throw invalidArgument(`service "${spec.Name}": ${problem}; ${LITERAL_BRACES_ADVICE}`)
}

function findProblems(store: StoreView, spec: ServiceSpec, check: TemplateCheck): string[] {
  const { ContainerSpec: container, Placement: placement } = spec.TaskTemplate
  const read = fileReader(store, check)
  const problemsAt = (slot: number, node: Node | undefined): string[] =>
    templateProblems(container, sampleValues(spec, slot, node), read).map(
      ({ field, name, message }) => `${`${field} ${name}`.trimEnd()}: ${message}`,
    )
  const nodes = store
    .list('nodes')
    .filter((node) => meetsConstraintExpressions(placement?.Constraints, node))
  const ofSlots = [...new Set([1, Math.max(1, replicasOf(spec))])].flatMap((slot) => {
    const works = nodes.slice(0, SAMPLES_MAX).some((node) => problemsAt(slot, node).length === 0)
    return works ? [] : problemsAt(slot, nodes[0])
  })
  const tasks = store.find('tasks', 'serviceId', check.service?.id ?? '').filter(shouldRun)
  const ofTasks = tasks.slice(0, SAMPLES_MAX).flatMap(({ slot, nodeId }) => {
    const node = nodes.find(({ id }) => id === nodeId)
    return node === undefined || slot > replicasOf(spec) ? [] : problemsAt(slot, node)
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
