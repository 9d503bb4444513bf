/**
 * Finds the objects that belong to a stack. They carry the stack's name in a label, whichever tool
 * created them.
 */
import { STACK_LABEL } from '../store/specs/spec.ts'
import { CommandError } from '../base/command-error.ts'
import { filterQuery, type SwarmApi } from '../client/swarm-api.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { SecretOrConfigJson } from '../api/secrets/secret-json.ts'
import type { NetworkJson } from '../api/networks/network-json.ts'
import { nameList } from '../base/wording.ts'

/** The two kinds of objects that appear as files in containers. */
export const SECRET_AND_CONFIG_KINDS = ['secrets', 'configs'] as const

export interface StackObjects {
  readonly services: readonly ServiceJson[]
  readonly networks: readonly NetworkJson[]
  readonly secrets: readonly SecretOrConfigJson[]
  readonly configs: readonly SecretOrConfigJson[]
}

/** API filters: the accepted values for each key. */
type Filters = Readonly<Record<string, readonly string[]>>

/** Returns the given filters plus a label filter that selects the stack's objects. */
export function stackFilters(stack: string, others: Filters = {}): Filters {
  return { ...others, label: [...(others['label'] ?? []), `${STACK_LABEL}=${stack}`] }
}

export async function fetchStackObjects(api: SwarmApi, stack: string): Promise<StackObjects> {
  const query = filterQuery(stackFilters(stack))
  const [services, networks, secrets, configs] = await Promise.all([
    api.services(query),
    api.networks(query),
    api.secretsOrConfigs('secrets', query),
    api.secretsOrConfigs('configs', query),
  ])
  return { services, networks, secrets, configs }
}

export function leftoverWarning(leftovers: readonly ServiceJson[]): string {
  const names = leftovers.map(({ Spec }) => Spec.Name)
  return `No longer in the stack: ${nameList(names, 10)}. Add --prune to remove such services.`
}

/** @throws CommandError if the name is invalid */
export function checkStackName(name: string): string {
  if (/^[A-Za-z0-9][\w.-]*$/.test(name)) return name
  throw new CommandError(
    `invalid stack name "${name}": it may contain only letters, digits, ".", "_" and "-", ` +
      'and must start with a letter or digit',
  )
}
