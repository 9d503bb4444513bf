/** Signs releases and rolls them out, as an operator would. */
import { SKEIN, api, run, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import type { TestSwarm } from './swarm.ts'

const COMMAND_TIMEOUT_MS = 300_000

/** Runs commands against one manager, with the trust directory inside the swarm's own. */
export class Operator {
  readonly #manager: Daemon
  readonly #env: Readonly<Record<string, string>>

  constructor(swarm: TestSwarm, env: Readonly<Record<string, string>> = {}) {
    this.#manager = swarm.node(0)
    const host = `unix://${this.#manager.socket}`
    this.#env = { SKEIN_TRUST_DIR: `${swarm.directory}/trust`, SKEIN_HOST: host, ...env }
  }

  /** The command is split at spaces. */
  run(line: string): Promise<CommandResult> {
    return run(SKEIN, line.split(' '), { env: this.#env, timeoutMs: COMMAND_TIMEOUT_MS })
  }

  /** Returns both output streams. @throws if the command exits with another code */
  async expect(code: number, line: string): Promise<string> {
    const result = await this.run(line)
    const output = result.stdout + result.stderr
    if (result.code !== code) throw new Error(`skein ${line}: exit ${result.code}\n${output}`)
    return output
  }

  /** Returns each node's version according to the store, by host name. */
  async versions(): Promise<Record<string, string>> {
    const nodes = (await api(this.#manager.socket, 'GET', '/nodes')) as readonly {
      readonly Description: { Hostname: string; Engine: { EngineVersion: string } }
    }[]
    return Object.fromEntries(
      nodes.map(({ Description: { Hostname, Engine } }) => [Hostname, Engine.EngineVersion]),
    )
  }
}
