/**
 * Validates the secrets and configs that a service refers to, using Docker's messages. The
 * behaviour follows SwarmKit's `manager/controlapi/service.go`.
 */
import { invalidArgument, type SwarmError } from '../../base/errors.ts'
import { ID_MAX, parseId } from '../../formats/user-database.ts'
import { filePath, fileReferences, type FileReference } from '../../store/specs/file-references.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { versionName } from '../../store/tables/file-rotation.ts'
import type { StoreView } from '../../store/view.ts'
import { FILES_LABEL } from '../../store/specs/compose-mounts.ts'

/** @throws INVALID_ARGUMENT */
export function assertValidFileReferences(store: StoreView, spec: ServiceSpec): void {
  const references = fileReferences(spec.TaskTemplate.ContainerSpec)
  const names = new Map<string, string>()
  for (const reference of references) {
    const path = targetPath(reference)
    const other = names.get(path)
    if (other !== undefined) throw conflictError(other, reference)
    names.set(path, reference.name)
  }
  for (const kind of ['secret', 'config'] as const) {
    const missing = references.filter(
      (reference) => reference.kind === kind && !exists(store, reference),
    )
    if (missing.length === 0) continue
    const noun = missing.length === 1 ? kind : `${kind}s`
    throw invalidArgument(
      `${noun} not found: ${missing.map((use) => missingName(store, use)).join(', ')}`,
    )
  }
}

/** A rollback leaves the rotated content in place, and it may be what broke the service. */
export function earlierVersionWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const earlier = fileReferences(spec.TaskTemplate.ContainerSpec).flatMap(({ kind, id, name }) => {
    const { spec: stored, rotation } = store.get(`${kind}s`, id) ?? {}
    if (stored?.Labels?.[FILES_LABEL] !== undefined) return []
    return rotation?.name === name && stored?.Name !== name ? { kind, ...rotation } : []
  })
  const [first] = earlier
  if (first === undefined) return []
  // A single command keeps a certificate and its key together.
  const args = earlier.map(({ kind, name, version }) => {
    return `--to-version ${version} ${kind === first.kind ? '' : `--${kind} `}${name}`
  })
  return [
    `The rollback does not undo a rotation, so the next deployment or rotation gives ${spec.Name} ` +
      `the rotated content again. To undo it: skein ${first.kind} rotate ${[...new Set(args)].join(' ')}`,
  ]
}

/**
 * Validates the reference and returns its path in the container.
 * @throws INVALID_ARGUMENT
 */
function targetPath({ kind, id, name, target }: FileReference): string {
  if (id === '' || name === '') throw invalidArgument(`malformed ${kind} reference`)
  if (target === undefined) throw invalidArgument(`malformed ${kind} reference, no target provided`)
  // The owner is validated here, whereas Docker does not check it until the container starts.
  for (const owner of [target.UID ?? '', target.GID ?? '']) {
    if (owner === '' || parseId(owner) !== undefined) continue
    throw invalidArgument(
      `${kind} ${name}: owner "${owner}" must be a number between 0 and ${ID_MAX}`,
    )
  }
  const path = filePath(kind, target.Name)
  if (path !== undefined) return path
  throw invalidArgument(`malformed file ${kind} reference, invalid target file name provided`)
}

function conflictError(other: string, { kind, name, target }: FileReference): SwarmError {
  const subject = `${kind} references '${other}' and '${name}'`
  return invalidArgument(`${subject} have a conflicting target: '${target?.Name ?? ''}'`)
}

/** Whether an object has this ID and this name. A rotated one also has its other name. */
function exists(store: StoreView, { kind, id, name }: FileReference): boolean {
  const { spec, rotation } = store.get(`${kind}s`, id) ?? {}
  return [spec?.Name, rotation?.name, rotation && versionName(rotation)].includes(name)
}

function missingName(store: StoreView, { kind, name }: FileReference): string {
  const isRotated = store.find(`${kind}s`, 'name', name).some(({ rotation }) => rotation)
  return isRotated ? `an earlier version of ${name}` : name
}
