/**
 * Until the stack `shop_eu` exists, a key for `shop` may name a volume `shop_eu_db`. The new stack
 * would adopt it, so its first deployment is refused.
 */
import { preconditionError } from '../../base/errors.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { mayBeSameVolume, volumeNames } from './key-mounts.ts'
import { KeyScope } from './key-scope.ts'

/** @throws FAILED_PRECONDITION */
export function assertNamesFree(store: StoreView, stack: string): void {
  if (store.list('services').some(({ spec }) => spec.Labels?.[STACK_LABEL] === stack)) return
  const rivals = store
    .list('deployKeys')
    .filter(({ spec: { Stacks } }) => !Stacks.includes(stack))
    .filter(({ spec: { Stacks } }) => Stacks.some((other) => stack.startsWith(`${other}_`)))
  for (const key of rivals) {
    for (const { spec } of new KeyScope(store, key).services) {
      const files = fileReferences(spec.TaskTemplate.ContainerSpec).map(({ name }) => name)
      const taken = [...volumeNames(spec), ...files].find((name) =>
        mayBeSameVolume(name, `${stack}_{{}}`),
      )
      if (taken === undefined) continue
      throw preconditionError(
        `stack ${stack} would share ${taken} with service ${spec.Name}, which key ` +
          `${key.spec.Name} can deploy; choose another name for the stack`,
      )
    }
  }
}
