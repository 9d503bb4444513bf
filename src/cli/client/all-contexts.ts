/**
 * Connections to the swarms of all contexts. Each is opened on first use. They are used at the same
 * time, so no login may prompt the user.
 */
import { existsSync } from 'node:fs'
import type { Agent } from 'node:http'
import { byName } from '../../base/wording.ts'
import { ApiClient } from '../../client/connection.ts'
import { defaultSocketPath } from '../default-paths.ts'
import type { CliEnvironment } from '../environment.ts'
import { CommandError } from '../parser/command.ts'
import { DEFAULT_CONTEXT, contextHost, readContexts, type HostContext } from './contexts.ts'
import { ContextHosts } from './failover/context-hosts.ts'
import { ManagerFailover } from './failover/manager-failover.ts'
import { parseHost } from './hosts.ts'

/**
 * Idle connections are kept for longer than a view's refresh interval, because each new one starts
 * an `ssh` process. Only a few are kept, because sshd allows ten for each login by default.
 */
const AGENT_OPTIONS = { keepAlive: true, timeout: 50_000, maxFreeSockets: 3 }

export function reusingAgent(): Agent {
  return new (process.getBuiltinModule('node:http').Agent)(AGENT_OPTIONS)
}

export class AllContexts implements Disposable {
  /** Read once, so that a name never changes its meaning under an open dashboard. */
  readonly contexts: ReadonlyMap<string, HostContext>
  readonly #cli: CliEnvironment
  readonly #isLongLived: boolean
  readonly #failovers = new Map<string, ManagerFailover>()
  readonly #agent = reusingAgent()

  /** @throws CommandError if the contexts cannot be read, or a deploy key is set */
  constructor(cli: CliEnvironment, { isLongLived }: { readonly isLongLived: boolean }) {
    if (cli.deployKey !== undefined) {
      throw new CommandError('SKEIN_KEY is set, but the contexts would not use the key; unset it')
    }
    const { environment } = cli
    const saved = Object.entries(readContexts(environment).contexts)
    const local = { host: contextHost(environment, DEFAULT_CONTEXT), description: '' }
    // Most laptops run no daemon, and must not fail every check because of that.
    const hasLocal = saved.length === 0 || existsSync(defaultSocketPath(environment))
    this.contexts = new Map([
      ...(hasLocal ? [[DEFAULT_CONTEXT, local] as const] : []),
      ...saved.toSorted(([a], [b]) => byName(a, b)),
    ])
    this.#cli = cli
    this.#isLongLived = isLongLived
  }

  /** @throws CommandError if there is no such context, or its address is invalid */
  client(name: string, command: string): ApiClient {
    const failover = this.#failovers.getOrInsertComputed(name, () => this.#open(name, command))
    return new ApiClient(failover.host, command, failover, this.#agent)
  }

  [Symbol.dispose](): void {
    for (const failover of this.#failovers.values()) failover[Symbol.dispose]()
    this.#agent.destroy()
  }

  #open(name: string, command: string): ManagerFailover {
    const context = this.contexts.get(name)
    if (context === undefined) {
      throw new CommandError(`context "${name}" did not exist when this command was started`)
    }
    const hosts = new ContextHosts(this.#cli, name, { ...context, host: parseHost(context.host) })
    const options = { command, isLongLived: this.#isLongLived, agent: this.#agent }
    return new ManagerFailover(hosts, this.#cli.console, { ...options, isUnattended: true })
  }
}
