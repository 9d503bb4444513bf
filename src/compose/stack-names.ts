/**
 * Names and labels the objects of a stack in the same way as Docker, so that Docker's tools
 * recognise them.
 */
import { STACK_LABEL } from '../store/specs/spec.ts'
import type { Stack } from './schema.ts'
import { ownValue } from '../base/reserved-key.ts'
import { fittedName, type NamedKind } from '../store/specs/object-names.ts'

/**
 * The label that holds the image as written in the stack file. The image in the spec is pinned to a
 * digest.
 */
export const IMAGE_LABEL = 'com.docker.stack.image'

/** The network for services that do not list any. */
export const DEFAULT_NETWORK = 'default'

/** An object that may have an explicit name. */
interface Named {
  readonly name?: string
  readonly external?: boolean
}

/** Returns the name that an object from a stack file has in the swarm. */
export function nameInSwarm(stack: string, name: string, object: Named = {}): string {
  const { name: explicitName = '', external = false } = object
  if (explicitName !== '') return explicitName
  return external ? name : `${stack}_${name}`
}

/** Like `nameInSwarm`, but a Compose project gets a substitute for a name that is not valid. */
export function objectName(
  { stack, name }: { readonly stack: Stack; readonly name: string },
  kind: NamedKind,
  key: string,
): string {
  const fullName = nameInSwarm(name, key, kind === 'services' ? {} : ownValue(stack[kind], key))
  return stack.dialect === 'compose' ? fittedName(kind, fullName) : fullName
}

/** Adds the stack's namespace label to `labels`. */
export function stackLabels(
  stack: string,
  labels: Readonly<Record<string, string>> = {},
): Record<string, string> {
  return { ...labels, [STACK_LABEL]: stack }
}
