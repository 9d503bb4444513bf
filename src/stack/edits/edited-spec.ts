/** Builds the spec of a service from a stack file that is an edited copy of another. */
import { UNCHANGED_VARIABLE } from '../../api/stacks/stack-json.ts'
import { PathError } from '../../compose/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { mergeSpecs, strayPlaceholders } from './spec-merge.ts'

const REMOVED_TEXT =
  'this service has been removed since the definition was read; delete it from the file'

interface Specs {
  /** Undefined if the service has been added to the file. It then gets what the file says. */
  readonly base: ServiceSpec | undefined
  readonly edited: ServiceSpec
  readonly current: ServiceSpec | undefined
}

/** Returns `current` itself if the service has not been edited. @throws PathError */
export function editedSpec(name: string, { base, edited, current }: Specs): ServiceSpec {
  let spec = edited
  if (base !== undefined) {
    if (current === undefined) throw new PathError(['services', name], REMOVED_TEXT)
    spec = mergeSpecs({ base, edited, current })
  }
  const [subject] = strayPlaceholders(spec, current)
  if (subject === undefined) return spec
  throw new PathError(
    ['services', name],
    `${subject} is new or has been edited, so ${UNCHANGED_VARIABLE} has no value to keep; ` +
      'write the whole value',
  )
}
