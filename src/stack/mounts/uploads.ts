/** Fills the volumes that are too large for secrets, when their tasks ask for the files. */
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { CommandError } from '../../base/command-error.ts'
import { errorText } from '../../base/errors.ts'
import type { DeploymentWait } from '../../store/tables/deployments.ts'
import type { DeployContext } from '../deploy-context.ts'
import { archive, filesOf, type Content } from './archives.ts'

type UploadContext = DeployContext & { readonly signal: AbortSignal }

/** Answers the requests of a wait that have not been answered before. @throws CommandError */
export type Upload = (wait: DeploymentWait) => Promise<void>

export function uploader(context: DeployContext, contents: ReadonlyMap<string, Content>): Upload {
  const served = new Set<string>()
  const signal = context.interruption()
  return async ({ Uploads: requests = [] }) => {
    for (const { Node: node, Volume: name } of requests) {
      const content = contents.get(name)
      if (content === undefined || served.has(`${node} ${name}`)) continue
      await upload({ ...context, signal }, { node, name }, content)
      served.add(`${node} ${name}`)
    }
  }
}

async function upload(
  context: UploadContext,
  parameters: { readonly node: string; readonly name: string },
  content: Content,
): Promise<void> {
  const sizeBytes = filesOf(content).reduce((sum, file) => sum + file.sizeBytes, 0)
  context.print(`Filling volume ${parameters.name} (${Math.ceil(sizeBytes / 1e6)} MB)`)
  const { signal } = context
  const source = Readable.from(archive(content, Math.floor(context.now() / 1000)))
  const headers = { 'Content-Type': 'application/x-tar' }
  const options = { parameters, query: { create: '1' }, source, headers, signal }
  try {
    await text(
      await context.client.stream('POST /skein/nodes/{node}/volumes/{name}/files', options),
    )
  } catch (error) {
    const reason = signal.aborted ? 'interrupted' : errorText(source.errored ?? error)
    throw new CommandError(
      `cannot fill volume ${parameters.name} on node ${parameters.node}: ${reason}; deploy again to retry`,
    )
  } finally {
    source.destroy()
  }
}
