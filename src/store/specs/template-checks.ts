/** Finds the templates that a node could not expand, by expanding them for a sample task. */
import { isSwarmError } from '../../base/errors.ts'
import { TemplateError } from '../../formats/go-template/value.ts'
import type { Node } from '../tables/nodes.ts'
import { fileReferences, type FileReference } from './file-references.ts'
import type { ContainerSpec, ServiceSpec } from './spec.ts'
import { expandContent, expandMount, expandTemplate } from './task-templates.ts'
import { templateValues, type TemplateValues } from './task-templates.ts'

export const LITERAL_BRACES_ADVICE = 'to pass {{ to the program, write {{"{{"}}'

/** The samples have the full length, because a template may take a slice of them. */
const SAMPLE_ID = '0'.repeat(25)
export const SAMPLE_LABEL = 'l'.repeat(64)
const SAMPLE_NODE = {
  id: SAMPLE_ID,
  hostname: 'h'.repeat(64),
  os: 'linux',
  architecture: 'aarch64',
}

export interface TemplateProblem {
  readonly field: 'hostname' | 'variable' | 'mount' | 'secret' | 'config'
  /** The name of the variable, secret or config, or the target of the mount. */
  readonly name: string
  /** Never quotes a secret or the value of a variable. */
  readonly message: string
}

/** Returns undefined if the secret or config does not exist. */
export type ReadFile = (
  reference: FileReference,
) => { readonly content: () => Uint8Array; readonly isTemplate: boolean } | undefined

/**
 * Returns the values for a task that does not exist yet. A global service ignores `slot`. Every
 * node label has a value, because the user may add it to a node later.
 */
export function sampleValues(spec: ServiceSpec, slot = 1, node?: Node): TemplateValues {
  const isGlobal = (spec.Mode?.Global ?? spec.Mode?.GlobalJob) !== undefined
  const ids = { id: SAMPLE_ID, serviceId: SAMPLE_ID, nodeId: node?.id ?? SAMPLE_ID }
  const task = { ...ids, serviceName: spec.Name, slot: isGlobal ? 0 : slot }
  const values = templateValues({ task, node, service: { spec } })
  const nodeLabels = { labels: node?.spec.Labels ?? {}, sampleLabel: () => SAMPLE_LABEL }
  return { ...values, nodeLabels, ...(node === undefined && { node: SAMPLE_NODE }) }
}

/** Without `read`, the contents of secrets and configs are not checked. */
export function templateProblems(
  container: ContainerSpec,
  values: TemplateValues,
  read?: ReadFile,
): TemplateProblem[] {
  const problems: TemplateProblem[] = []
  const check = (field: TemplateProblem['field'], name: string, expand: () => unknown): void => {
    try {
      expand()
    } catch (error) {
      if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      problems.push({ field, name, message: error.message })
    }
  }
  check('hostname', '', () => expandTemplate(container.Hostname ?? '', values))
  const environment: string[] = []
  for (const entry of container.Env ?? []) {
    const [name = ''] = entry.split('=', 1)
    check('variable', name, () =>
      environment.push(expandTemplate(entry, values, { isSecret: true, kind: 'text' })),
    )
  }
  for (const mount of container.Mounts ?? [])
    check('mount', mount.Target, () => expandMount(mount, values))
  const references = fileReferences(container)
  const readByTarget = (kind: FileReference['kind']) => (path: string) => {
    const found = references.find(
      (use) => use.kind === kind && (use.target?.Name ?? use.name) === path,
    )
    const file = found && read?.(found)
    if (file === undefined) throw new TemplateError(`the service has no ${kind} with this target`)
    return file.content()
  }
  const context = { environment, secret: readByTarget('secret'), config: readByTarget('config') }
  for (const reference of references) {
    const file = read?.(reference)
    if (file?.isTemplate !== true) continue
    const isSecret = reference.kind === 'secret'
    check(reference.kind, reference.name, () =>
      expandContent(file.content(), values, { ...context, isSecret }),
    )
  }
  return problems
}
