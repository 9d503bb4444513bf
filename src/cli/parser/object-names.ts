/** Lists the names of the daemon's objects, for "did you mean" suggestions and shell completion. */
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { ApiError, ConnectionError, type ApiClient } from '../../client/connection.ts'
import { suggestionText } from '../../base/suggestions.ts'
import { SwarmApi } from '../../client/swarm-api.ts'

/** Fetches the names of each kind of object. */
const NAMES = {
  service: async (api: SwarmApi) => (await api.services()).map(({ Spec }) => Spec.Name),
  node: async (api: SwarmApi) => (await api.nodes()).map(({ Description }) => Description.Hostname),
  network: async (api: SwarmApi) => (await api.networks()).map(({ Name }) => Name),
  volume: async (api: SwarmApi) => (await api.volumes()).map(({ Name }) => Name),
  image: async (api: SwarmApi) => (await api.images()).flatMap(({ RepoTags }) => RepoTags),
  secret: async (api: SwarmApi) =>
    (await api.secretsOrConfigs('secrets')).map(({ Spec }) => Spec.Name),
  config: async (api: SwarmApi) =>
    (await api.secretsOrConfigs('configs')).map(({ Spec }) => Spec.Name),
  stack: async (api: SwarmApi) => {
    const labels = (await api.services()).map(({ Spec }) => Spec.Labels?.[STACK_LABEL] ?? '')
    return [...new Set(labels.filter((name) => name !== ''))]
  },
  container: async (api: SwarmApi) =>
    (await api.containers({ all: 'true' })).flatMap(({ Names }) =>
      Names.map((name) => name.slice(1)),
    ),
  'deploy-key': async ({ client }: SwarmApi) =>
    ((await client.get('/skein/keys')) as readonly { Name: string }[]).map(({ Name }) => Name),
} as const

/** The kinds of object that users refer to by name. */
type Kind = keyof typeof NAMES

export function isKind(word: string): word is Kind {
  return Object.hasOwn(NAMES, word)
}

/** Returns the names of one kind of object, or an empty list if the request fails. */
export async function listNames(client: ApiClient, kind: Kind): Promise<readonly string[]> {
  try {
    return await NAMES[kind](new SwarmApi(client))
  } catch (error) {
    if (error instanceof ApiError || error instanceof ConnectionError) return []
    throw error
  }
}

/** Patterns that extract the kind and name from a "not found" error. */
const NOT_FOUND_PATTERNS: readonly RegExp[] = [
  /\b(?<kind>service|node|network|secret|config) (?<name>\S+) not found/,
  /\b(?<kind>service|node|network|secret|config) not found: (?<name>\S+)/,
  /\bget (?<name>\S+): no such (?<kind>volume)/,
  /\b[Nn]o such (?<kind>service|image|container|volume): (?<name>\S+)/,
  /\bno such task or (?<kind>service): (?<name>\S+)/,
  /\bno such (?<kind>service), task or container: (?<name>\S+)/,
]

/**
 * Returns a "did you mean" line for the object in a "not found" error, or an empty string if no
 * name is similar.
 */
export async function suggestObject(client: ApiClient, message: string): Promise<string> {
  const found = NOT_FOUND_PATTERNS.map((pattern) => pattern.exec(message)?.groups).find(
    (groups) => groups,
  )
  const { kind = '', name = '' } = found ?? {}
  if (!isKind(kind)) return ''
  const names = await listNames(client, kind)
  // People often leave out the stack's prefix.
  const prefixed = names.filter((candidate) => candidate.endsWith(`_${name}`)).toSorted()
  if (prefixed.length === 0) return suggestionText(name, names)
  return `\nDid you mean '${prefixed.join("' or '")}'?`
}
