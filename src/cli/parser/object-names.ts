/** Names of what the daemon has, for "did you mean" and for completion in shells. */
import { NAMESPACE_LABEL } from '../../compose/stack-names.ts'
import { ApiError, ConnectionError } from '../client/connection.ts'
import type { ApiClient } from '../client/connection.ts'
import { meantText } from './suggestions.ts'
import { SwarmApi } from '../client/swarm-api.ts'

/** Names by kind of object. */
const NAMES = {
  service: async (api: SwarmApi) => (await api.services()).map(({ Spec }) => Spec.Name),
  node: async (api: SwarmApi) => (await api.nodes()).map(({ Description }) => Description.Hostname),
  network: async (api: SwarmApi) => (await api.networks()).map(({ Name }) => Name),
  volume: async (api: SwarmApi) => (await api.volumes()).map(({ Name }) => Name),
  image: async (api: SwarmApi) => (await api.images()).flatMap(({ RepoTags }) => RepoTags),
  secret: async (api: SwarmApi) => (await api.files('secrets')).map(({ Spec }) => Spec.Name),
  config: async (api: SwarmApi) => (await api.files('configs')).map(({ Spec }) => Spec.Name),
  stack: async (api: SwarmApi) => {
    const labels = (await api.services()).map(({ Spec }) => Spec.Labels?.[NAMESPACE_LABEL] ?? '')
    return [...new Set(labels.filter((name) => name !== ''))]
  },
  container: async (api: SwarmApi) =>
    (await api.containers({ all: 'true' })).flatMap(({ Names }) =>
      Names.map((name) => name.slice(1)),
    ),
} as const

/** What has names that a person types. */
type Kind = keyof typeof NAMES

export function isKind(word: string): word is Kind {
  return Object.hasOwn(NAMES, word)
}

/** Their names; none when the daemon does not say them. */
export async function namesOf(client: ApiClient, kind: Kind): Promise<readonly string[]> {
  try {
    return await NAMES[kind](new SwarmApi(client))
  } catch (error) {
    if (error instanceof ApiError || error instanceof ConnectionError) return []
    throw error
  }
}

/** How refusals name an object that is not there. */
const REFUSALS: readonly RegExp[] = [
  /\b(?<kind>service|node|network|secret|config) (?<name>\S+) not found/,
  /\b(?<kind>service|node|network|secret|config) not found: (?<name>\S+)/,
  /\bget (?<name>\S+): no such (?<kind>volume)/,
  /\b[Nn]o such (?<kind>service|image|container|volume): (?<name>\S+)/,
  /\bno such task or (?<kind>service): (?<name>\S+)/,
  /\bno such (?<kind>service), task or container: (?<name>\S+)/,
]

/** "Did you mean" for the object that a refusal does not find; empty: nothing is near. */
export async function meantObject(client: ApiClient, refusal: string): Promise<string> {
  const found = REFUSALS.map((one) => one.exec(refusal)?.groups).find((groups) => groups)
  const { kind = '', name = '' } = found ?? {}
  return isKind(kind) ? meantText(name, await namesOf(client, kind)) : ''
}
