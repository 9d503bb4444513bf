/** Sends a build context to the daemon, and follows the build there. */
import { Readable, pipeline } from 'node:stream'
import { constants, createGzip } from 'node:zlib'
import { isRemoteHost } from '../../../cli/client/hosts.ts'
import { BuildApi, type BuildMessage, type BuildOptions } from './build-api.ts'
import { CommandError } from '../../../cli/parser/command.ts'
import type { ApiClient } from '../../../client/connection.ts'
import type { BuildContext } from './build-context.ts'
import type { BuildOutput } from './build-output.ts'

interface BuildCall {
  readonly client: ApiClient
  readonly output: BuildOutput
  readonly headers: Readonly<Record<string, string>>
  readonly signal: AbortSignal
}

/**
 * Resolves to the ID of the image.
 * @throws CommandError, ApiError, ConnectionError
 */
export async function buildOnNode(
  call: BuildCall,
  source: BuildContext,
  options: BuildOptions,
): Promise<string> {
  const { client, output, headers } = call
  const stop = new AbortController()
  const signal = AbortSignal.any([stop.signal, call.signal])
  output.beginUpload('build context to the daemon')
  const body = openBody(call, source).on('error', (error) => stop.abort(error))
  try {
    const request = { ...options, dockerfile: source.dockerfile }
    return await followBuild(new BuildApi(client).build(body, request, { signal, headers }), output)
  } catch (error) {
    throw stop.signal.aborted ? stop.signal.reason : error
  } finally {
    // The daemon may report an error before it has read the whole context.
    if (!body.readableEnded) stop.abort()
    body.destroy()
  }
}

/** Opens the archive, and compresses it if it has to cross a network. */
function openBody(
  { client, output }: BuildCall,
  { archive, isCompressed }: BuildContext,
): Readable {
  const plain = Readable.from(reportProgress(archive, output), { objectMode: false })
  if (isCompressed || !isRemoteHost(client.host)) return plain
  // The returned stream emits any error, so the callback has nothing to do.
  return pipeline(plain, createGzip({ level: constants.Z_BEST_SPEED }), () => {})
}

async function* reportProgress(
  archive: BuildContext['archive'],
  output: BuildOutput,
): AsyncGenerator<Uint8Array> {
  let totalBytes = 0
  for await (const chunk of archive) {
    totalBytes += chunk.length
    output.onSent(totalBytes, { isComplete: false })
    yield chunk
  }
  output.onSent(totalBytes, { isComplete: true })
}

async function followBuild(
  messages: AsyncIterable<BuildMessage>,
  output: BuildOutput,
): Promise<string> {
  let imageId: string | undefined
  for await (const message of messages) {
    const error = message.errorDetail?.message ?? message.error
    if (error !== undefined) throw new CommandError(error)
    imageId = message.aux?.ID ?? imageId
    output.onMessage(message)
  }
  if (imageId !== undefined) return imageId
  throw new CommandError('The daemon ended the build without an image. See its log for the reason.')
}
