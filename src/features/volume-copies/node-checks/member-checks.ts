/** Joins the two sides of the checks on one member of a swarm. */
import type { Logger } from '../../../base/log.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { NodeChecks } from '../../../control/node-checks.ts'
import { hostnameOf } from '../../../control/volumes/move-text.ts'
import type { Images } from '../../../image/ports.ts'
import type { Duplex } from '../../../mesh/ports.ts'
import { CheckClient } from './check-client.ts'
import { CheckServer, type CheckServerComponents } from './check-server.ts'
import { receiveAnswer, sendAnswer } from './check-streams.ts'

interface Components extends CheckServerComponents {
  readonly member: SwarmMember
  readonly images: Images
  readonly log: Logger
  /** Opens a stream that the other node passes to its {@link MemberChecks.serve}. */
  readonly openStream: (nodeId: string, header: unknown, signal: AbortSignal) => Promise<Duplex>
}

export class MemberChecks {
  readonly client: NodeChecks
  readonly #server: CheckServer

  constructor(components: Components) {
    const { member, openStream } = components
    this.#server = new CheckServer(components)
    this.client = new CheckClient({
      ...components,
      ask: (nodeId, body, signal) => {
        if (nodeId === member.nodeId) return this.#server.answer(body, nodeId, signal)
        const open = (): Promise<Duplex> => openStream(nodeId, body, signal)
        return receiveAnswer(hostnameOf(member.store, nodeId), open, signal)
      },
    })
  }

  serve(header: unknown, stream: Duplex): Promise<void> {
    return sendAnswer(stream, (signal) => this.#server.answer(header, stream.nodeId, signal))
  }
}
