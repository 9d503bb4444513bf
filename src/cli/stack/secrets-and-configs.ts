/**
 * Finds the existing secrets and configs of a stack that is being deployed, and creates the missing
 * ones.
 */
import { isDeepStrictEqual } from 'node:util'
import type { StackContext } from '../../compose/file-references.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { SecretOrConfigBody } from '../../compose/specs/object-specs.ts'
import { nameInSwarm } from '../../compose/stack-names.ts'
import type { CommandContext } from '../parser/command.ts'
import { ApiError } from '../client/connection.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import type { SecretOrConfigJson } from '../client/swarm-api.ts'
import { SECRET_AND_CONFIG_KINDS } from './objects.ts'

type Kind = 'secrets' | 'configs'
type Bodies = Readonly<Record<Kind, readonly SecretOrConfigBody[]>>
type Ids = Pick<StackContext, Kind>

/** The secrets and configs of one deployment. */
export class StackSecretsAndConfigs {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  readonly #loaded: LoadedStack
  /** The stack's name. */
  readonly #stack: string
  readonly #existing: Record<Kind, ReadonlyMap<string, SecretOrConfigJson>> = {
    secrets: new Map(),
    configs: new Map(),
  }

  constructor(context: CommandContext, loaded: LoadedStack, stack: string) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#stack = stack
    this.#loaded = loaded
  }

  /**
   * Looks up every secret and config that the stack names. Those that have yet to be created get an
   * empty ID.
   */
  async find(bodies: Bodies): Promise<Ids> {
    await Promise.all(SECRET_AND_CONFIG_KINDS.map((kind) => this.#find(kind)))
    const ids = (kind: Kind): ReadonlyMap<string, string> =>
      new Map([...bodies[kind].map(({ Name }) => [Name, ''] as const), ...this.#ids(kind)])
    return { secrets: ids('secrets'), configs: ids('configs') }
  }

  async #find(kind: Kind): Promise<void> {
    const objects = Object.entries(this.#loaded.stack[kind])
    if (objects.length === 0) return
    const names = objects.map(([name, object]) => nameInSwarm(this.#stack, name, object))
    const found = await this.#api.secretsOrConfigs(kind, filterQuery({ names }))
    this.#existing[kind] = new Map(found.map((file) => [file.Spec.Name, file]))
  }

  #ids(kind: Kind): (readonly [string, string])[] {
    return [...this.#existing[kind]].map(([name, { ID }]) => [name, ID])
  }

  /** Creates the missing objects and updates the labels of the existing ones. */
  async createOrUpdate(bodies: Bodies): Promise<Ids> {
    return {
      secrets: await this.#createOrUpdate('secrets', bodies.secrets),
      configs: await this.#createOrUpdate('configs', bodies.configs),
    }
  }

  async #createOrUpdate(
    kind: Kind,
    bodies: readonly SecretOrConfigBody[],
  ): Promise<ReadonlyMap<string, string>> {
    const ids = new Map(this.#ids(kind))
    const noun = kind.slice(0, -1)
    for (const body of bodies) {
      const current = this.#existing[kind].get(body.Name)
      try {
        if (current !== undefined) await this.#update(kind, body, current)
        else {
          this.#context.console.write(`Creating ${noun} ${body.Name}\n`)
          ids.set(body.Name, (await this.#api.createSecretOrConfig(kind, body)).ID)
        }
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
        throw this.#errorWithLocation(kind, body.Name, error, current !== undefined)
      }
    }
    return ids
  }

  async #update(kind: Kind, body: SecretOrConfigBody, current: SecretOrConfigJson): Promise<void> {
    const { Name, Labels, Data, Templating } = current.Spec
    // Skip the update if a config is unchanged. A secret cannot be read back, so it is always sent
    // and the daemon decides whether it has changed.
    if (
      kind === 'configs' &&
      isDeepStrictEqual(body, { ...body, Name, Labels, Data, Templating })
    ) {
      return
    }
    await this.#api.updateSecretOrConfig(kind, current, body)
  }

  #errorWithLocation(kind: Kind, fullName: string, error: ApiError, exists: boolean): Error {
    const { stack, errorAt } = this.#loaded
    const key = Object.keys(stack[kind]).find(
      (name) => nameInSwarm(this.#stack, name, stack[kind][name]) === fullName,
    )
    const advice =
      exists && error.status === 400
        ? `. Its content cannot be changed; use another name, such as "name: ${fullName}-2"`
        : ''
    return errorAt(
      [kind, key ?? fullName],
      `${fullName}: rejected by the daemon: ${error.message}${advice}`,
    )
  }
}
