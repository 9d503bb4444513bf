/** Builds the spec of a service from a stack file that is an edited copy of another. */
import { UNCHANGED_VARIABLE } from '../../api/stacks/stack-json.ts'
import { PathError } from '../../compose/errors.ts'
import type { StackContext } from '../../compose/file-references.ts'
import type { Stack } from '../../compose/load.ts'
import { buildServiceSpec } from '../../compose/specs/service-spec.ts'
import { nameInSwarm } from '../../compose/stack-names.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { mergeSpecs, strayPlaceholders } from './spec-merge.ts'

const REMOVED_TEXT =
  'this service has been removed since the definition was read; delete it from the file'

/**
 * Returns `current` itself if the service has not been edited. A service that has been added to
 * the file gets exactly what the file says.
 * @throws PathError
 */
export function editedSpec(
  name: string,
  context: StackContext & { readonly base: Stack },
  current: ServiceSpec | undefined,
): ServiceSpec {
  const edited = buildServiceSpec(name, context)
  let spec = edited
  if (Object.hasOwn(context.base.services, name)) {
    if (current === undefined) throw new PathError(['services', name], REMOVED_TEXT)
    spec = mergeSpecs({ base: baseSpec(name, context), edited, current })
  }
  const [subject] = strayPlaceholders(spec, current)
  if (subject === undefined) return spec
  throw new PathError(
    ['services', name],
    `${subject} is new or has been edited, so ${UNCHANGED_VARIABLE} has no value to keep; ` +
      'write the whole value',
  )
}

function baseSpec(name: string, context: StackContext & { readonly base: Stack }): ServiceSpec {
  // The edited file may no longer declare an object, in which case its ID does not matter.
  const idsOf = (kind: 'secrets' | 'configs'): Map<string, string> => {
    const objects = Object.entries(context.base[kind])
    const unknown = objects.map(
      ([key, object]) => [nameInSwarm(context.name, key, object), ''] as const,
    )
    return new Map([...unknown, ...context[kind]])
  }
  const ids = { secrets: idsOf('secrets'), configs: idsOf('configs') }
  return buildServiceSpec(name, { ...ids, name: context.name, stack: context.base })
}
