/**
 * What belongs to a deploy key (docs/internals/features.md#deploy-keys).
 *
 * An object belongs to the stack that is recorded in it, whatever its name is. Names only limit
 * what a key may create, so that it cannot take a name that another stack would use.
 */
import { SwarmError } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { STACK_LABEL, type Labels } from '../../store/specs/spec.ts'
import type { DeployKey } from '../../store/tables/deploy-keys.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** Something that is outside the fixed profile. */
export interface Excess {
  /** Where the user has set it. */
  readonly field: string
  /** Completes the sentence "… is not allowed". */
  readonly subject: string
  /** Any one of these allows it. The narrowest comes first. */
  readonly grants: readonly string[]
}

/** A name that is too long keeps this many characters of its start (`fittedName`). */
const FITTED_PREFIX_LENGTH = 36

export class KeyScope<Key extends Draft<DeployKey> = Draft<DeployKey>> {
  readonly store: StoreView
  readonly key: Key
  readonly services: readonly Service[]
  readonly otherServices: readonly Service[]

  constructor(store: StoreView, key: Key) {
    this.store = store
    this.key = key
    const { own = [], other = [] } = Object.groupBy(store.list('services'), ({ spec }) =>
      this.owns(spec) ? 'own' : 'other',
    )
    this.services = own
    this.otherServices = other
  }

  /** @throws PERMISSION_DENIED if the key has been revoked */
  static of(store: StoreView, keyId: string): KeyScope<DeployKey> {
    const key = store.get('deployKeys', keyId)
    if (key !== undefined) return new KeyScope(store, key)
    throw new SwarmError('PERMISSION_DENIED', 'the deploy key has been revoked')
  }

  hasStack(stack: string | undefined): boolean {
    return stack !== undefined && this.key.spec.Stacks.includes(stack)
  }

  owns(object: { readonly Labels?: Labels | null | undefined } | undefined): boolean {
    return this.hasStack(object?.Labels?.[STACK_LABEL])
  }

  ownsService(id: string | undefined): boolean {
    return this.owns(this.store.get('services', id ?? '')?.spec)
  }

  isGranted(grant: string): boolean {
    return this.key.spec.Allow.includes(grant)
  }

  /**
   * Returns the stack that would give a new object this name, if it is one of the key's. The name
   * `shop_eu_db` is reserved for `shop_eu` rather than `shop`, if both stacks are known.
   */
  stackForName(name: string, prefixOf = objectPrefix): string | undefined {
    const others = [
      ...this.otherServices.flatMap(({ spec }) => spec.Labels?.[STACK_LABEL] ?? []),
      ...this.store.list('deployKeys').flatMap(({ spec }) => spec.Stacks),
    ]
    const [stack] = [...this.key.spec.Stacks, ...others]
      .filter((each) => name.startsWith(`${each}_`) || name.startsWith(prefixOf(each)))
      .toSorted((a, b) => b.length - a.length)
    return this.hasStack(stack) ? stack : undefined
  }

  /** Leaves out what has been granted. */
  refused(excesses: readonly Excess[]): Excess[] {
    return excesses.filter(({ grants }) => !grants.some((grant) => this.isGranted(grant)))
  }

  /** `action` completes the sentence "key ci may not …". @throws PERMISSION_DENIED */
  assertGranted(action: string, excesses: readonly Excess[]): void {
    const refused = this.refused(excesses)
    if (refused.length === 0) return
    const lines = refused.map(({ field, subject }) => `${field}: ${subject} is not allowed`)
    const list = ['', ...new Set(lines)].join(new Set(lines).size === 1 ? ' ' : '\n  ')
    throw this.denial(
      `${action}:${list}`,
      refused.flatMap(({ grants }) => grants.slice(0, 1)),
    )
  }

  denial(action: string, grants: readonly string[] = []): SwarmError {
    const advice = `\nAn administrator can allow it: ${this.grantCommand(grants)}`
    const message = `key ${this.key.spec.Name} may not ${action}${grants.length > 0 ? advice : ''}`
    return new SwarmError('PERMISSION_DENIED', message)
  }

  grantCommand(grants: readonly string[]): string {
    const flags = [...new Set(grants)].map((grant) => `--allow ${shellWord(grant)}`)
    return `skein key update ${this.key.spec.Name} ${flags.join(' ')}`
  }
}

function objectPrefix(stack: string): string {
  return `${stack}_`.replaceAll(/[^\w-]/g, '-').slice(0, FITTED_PREFIX_LENGTH)
}
