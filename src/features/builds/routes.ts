/** `POST /build`, which answers like dockerd's classic builder, and `POST /build/prune`. */
import { localAdmission } from '../../api/admission/gates.ts'
import type { BuilderComponents } from './interfaces.ts'
import { progressJson, jsonStream, type JsonLines } from '../../http/progress-stream.ts'
import type { Reply } from '../../http/reply.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import { pruneBuildCache } from './cache-routes.ts'
import { buildWarnings, decodeBuildOptions, decodeRegistryConfig } from './build-query.ts'
import { buildGate } from './build-admission.ts'

/** How much of the log is held for a slow client, or for a quiet build in case it fails. */
const BACKLOG_BYTES_MAX = 4 * 1024 ** 2
const SHORT_ID = /(?<=^sha256:)\w{12}/

export function buildRoutes(components: ApiComponents & BuilderComponents): readonly Route[] {
  return [
    route('POST', '/build', 'change', (request) => build(components, request)),
    route('POST', '/build/prune', 'change', (request) => pruneBuildCache(components, request)),
  ]
}

async function build(
  components: ApiComponents & BuilderComponents,
  request: ApiRequest,
): Promise<Reply> {
  const { body: context, requester, signal, key } = request
  const options = decodeBuildOptions(request)
  const credentials = decodeRegistryConfig(request.registryConfig ?? '')
  const admission = await localAdmission(components, request)
  await key?.claimImages(options.tags)
  const gate = buildGate({ admission, key }, options)
  const isQuiet = flag(request, 'q')
  return await jsonStream(async (lines) => {
    const log = new BuildOutput(lines, isQuiet, buildWarnings(request))
    try {
      const { id, tags, warnings } = await components.builder.build({
        ...options,
        gate,
        context,
        credentials,
        requester,
        signal,
        onOutput: (text) => log.write({ stream: text }),
        onPull: (event) => log.write(progressJson(event)),
      })
      for (const warning of warnings) log.write(warningJson(warning))
      if (isQuiet) return lines.write({ stream: `${id}\n` })
      lines.write({ aux: { ID: id } })
      lines.write({ stream: `Successfully built ${SHORT_ID.exec(id)?.[0]}\n` })
      for (const tag of tags) lines.write({ stream: `Successfully tagged ${tag}\n` })
    } catch (error) {
      log.release()
      throw error
    }
  })
}

/** The log of a build. A slow client loses lines rather than stalling the build. */
class BuildOutput {
  readonly #lines: JsonLines
  readonly #isQuiet: boolean
  /**
   * Messages that have not been sent yet. Warnings wait for the first output, because a client
   * stops uploading the context once the reply begins.
   */
  #held: { readonly message: object; readonly sizeBytes: number }[]
  #heldBytes = 0
  #isDropping = false
  #hasOutput = false

  constructor(lines: JsonLines, isQuiet: boolean, warnings: readonly string[]) {
    this.#lines = lines
    this.#isQuiet = isQuiet
    this.#held = warnings.map((text) => ({ message: warningJson(text), sizeBytes: 0 }))
  }

  write(message: object): void {
    this.#hasOutput = true
    const sizeBytes = JSON.stringify(message).length
    this.#held.push({ message, sizeBytes })
    this.#heldBytes += sizeBytes
    if (!this.#isQuiet) return this.release()
    while (this.#heldBytes > BACKLOG_BYTES_MAX)
      this.#heldBytes -= this.#held.shift()?.sizeBytes ?? 0
  }

  /** Sends the messages that are being held. */
  release(): void {
    if (!this.#hasOutput) return
    const isBehind = this.#lines.backlogBytes() > BACKLOG_BYTES_MAX
    if (!isBehind) for (const { message } of this.#held) this.#lines.write(message)
    else if (!this.#isDropping)
      this.#lines.write(warningJson('output skipped: the client is too slow'))
    this.#isDropping = isBehind
    this.#held = []
    this.#heldBytes = 0
  }
}

function warningJson(text: string): object {
  return { stream: `[Warning] ${text}\n` }
}
