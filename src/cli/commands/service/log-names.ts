/**
 * Puts names into logs. The daemon identifies tasks and nodes by ID, as the docker CLI expects, and
 * the names are looked up the first time that an ID appears.
 */
import { printableLine } from '../../../base/printable.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import type { SwarmApi } from '../../../client/swarm-api.ts'
import { shortId } from '../../output/human.ts'
import type { Arguments } from '../../parser/arguments.ts'

const NODE_ID = /(?<=\bnode )[a-z\d]{25}\b/g

/** The start of the line that the daemon inserts when it cannot follow a task. */
const GAP_NOTICE = 'skein: lines are missing here: '

/** The widths that prefixes are padded to, so that the lines of different tasks are aligned. */
export interface PrefixWidths {
  readonly slot: number
  readonly service?: number
}

export class LogNames {
  readonly #api: SwarmApi
  readonly #args: Arguments
  readonly #widths: PrefixWidths
  readonly #byDetails = new Map<string, string>()

  constructor(api: SwarmApi, args: Arguments, widths: PrefixWidths) {
    this.#api = api
    this.#args = args
    this.#widths = widths
  }

  /** Rewrites each `[time ]details line` as `[time ]task@node    | line`, and joins them. */
  async prefix(texts: readonly string[]): Promise<string> {
    const pattern = this.#args.flag('timestamps') ? /^(\S+ )(\S+) / : /^()(\S+) /
    let lines = ''
    let last: { readonly details: string; readonly name: string } | undefined
    for (const text of texts) {
      const [start = '', time = '', details = ''] = pattern.exec(text) ?? []
      if (details !== last?.details) {
        last = { details, name: this.#byDetails.get(details) ?? (await this.#lookUp(details)) }
      }
      const line = text.slice(start.length)
      const named = line.startsWith(GAP_NOTICE) ? await this.nameNodes(line) : line
      lines += `${time}${last.name}    | ${named}`
    }
    return lines
  }

  /** Replaces the node IDs in one of the daemon's messages with host names. */
  async nameNodes(message: string): Promise<string> {
    if (this.#args.flag('no-resolve') || this.#args.flag('raw')) return message
    let named = message
    for (const id of new Set(message.match(NODE_ID))) {
      // The message matters more than the name, so a failed look-up must not replace it.
      const name = await this.#api.node(id).then(
        ({ Description }) => printableLine(Description.Hostname),
        () => id,
      )
      named = named.replaceAll(id, () => name)
    }
    return named
  }

  async #lookUp(details: string): Promise<string> {
    const name = printableLine(await this.#taskName(details))
    this.#byDetails.set(details, name)
    return name
  }

  async #taskName(details: string): Promise<string> {
    const origin = new URLSearchParams(details.replaceAll(',', '&'))
    const taskId = origin.get('com.docker.swarm.task.id') ?? ''
    const nodeId = origin.get('com.docker.swarm.node.id') ?? ''
    const serviceId = origin.get('com.docker.swarm.service.id') ?? ''
    const resolve = !this.#args.flag('no-resolve')
    // An object that has since been removed is shown by its ID.
    const [task, node, service] = await Promise.all([
      this.#api.task(taskId).catch(ignoreStatus(404)),
      resolve ? this.#api.node(nodeId).catch(ignoreStatus(404)) : undefined,
      resolve ? this.#api.service(serviceId).catch(ignoreStatus(404)) : undefined,
    ])
    const name = service?.Spec.Name ?? serviceId
    const slot = String(task?.Slot ?? 0)
    const idText = this.#args.flag('no-trunc') ? taskId : shortId(taskId)
    const suffix = this.#args.flag('no-task-ids') ? '' : `.${idText}`
    const padding =
      Math.max(0, this.#widths.slot - slot.length) +
      Math.max(0, (this.#widths.service ?? 0) - name.length)
    return `${name}.${slot}${suffix}@${node?.Description.Hostname ?? nodeId}${' '.repeat(padding)}`
  }
}
