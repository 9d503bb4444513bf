/** Runs a build on the daemon, for `skein build` and `skein stack deploy --build`. */
import { Readable, pipeline } from 'node:stream'
import { constants, createGzip } from 'node:zlib'
import { BuildApi, type BuildMessage, type BuildOptions } from './build-api.ts'
import { registryConfigHeader } from '../../../cli/client/docker-credentials.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'
import type { BuildContext } from './build-context.ts'
import { BuildOutput } from './build-output.ts'

/** The exit code of a program that Ctrl-C has stopped. */
export const EXIT_INTERRUPTED = 130

/** Builds images, one after the other. Ctrl-C cancels the build that is running. */
export class ImageBuilder {
  readonly #context: CommandContext
  readonly #quiet: boolean
  readonly #headers: Readonly<Record<string, string>>
  readonly #interruption: AbortSignal

  constructor(context: CommandContext, options: { readonly quiet: boolean }) {
    this.#context = context
    this.#quiet = options.quiet
    this.#headers = registryConfigHeader(context.environment, (warning) =>
      context.console.writeError(`WARNING: ${warning}\n`),
    )
    this.#interruption = context.interruption()
  }

  /**
   * Resolves to the ID of the image.
   * @throws CommandError, ApiError, ConnectionError
   */
  async build(source: BuildContext, options: BuildOptions): Promise<string> {
    const { client, console } = this.#context
    const output = new BuildOutput(console, { quiet: this.#quiet })
    const stop = new AbortController()
    const signal = AbortSignal.any([stop.signal, this.#interruption])
    const body = this.#openBody(source, output).on('error', (error) => stop.abort(error))
    try {
      const request = { ...options, dockerfile: source.dockerfile }
      const messages = new BuildApi(client).build(body, request, { signal, headers: this.#headers })
      return await followBuild(messages, output)
    } catch (error) {
      output.onFailure()
      if (this.#interruption.aborted) {
        throw new CommandError('The build was cancelled.', { exitCode: EXIT_INTERRUPTED })
      }
      throw stop.signal.aborted ? stop.signal.reason : error
    } finally {
      // The daemon may report an error before it has read the whole context.
      if (!body.readableEnded) stop.abort()
      body.destroy()
    }
  }

  /** Opens the archive, and compresses it if it has to cross a network. */
  #openBody({ archive, isCompressed }: BuildContext, output: BuildOutput): Readable {
    const plain = Readable.from(reportProgress(archive, output), { objectMode: false })
    if (isCompressed || !this.#context.client.host.startsWith('ssh:')) return plain
    // The returned stream emits any error, so the callback has nothing to do.
    return pipeline(plain, createGzip({ level: constants.Z_BEST_SPEED }), () => {})
  }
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
