/** Shows what a deployment is about to change, by running it as a dry run first. */
import { indentedMessage, printableLine } from '../../base/printable.ts'
import { ApiError } from '../../client/connection.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import { Deployment, type DeployOptions } from '../../stack/deployment.ts'
import { changeLines } from '../../stack/prediction-text.ts'
import { RecordingClient } from '../../stack/recording-client.ts'

export async function printChanges(
  context: DeployContext,
  loaded: LoadedStack,
  options: DeployOptions,
): Promise<void> {
  const client = new RecordingClient(context.client)
  const silent = { ...context, client, print: () => undefined, warn: () => undefined }
  try {
    await new Deployment(silent, loaded, {
      ...options,
      isBuilt: true,
      needsImages: false,
      edits: options.edits?.paths.length === 0 ? undefined : options.edits,
    }).rehearse()
    const prediction = await client.predict()
    const lines = changeLines(prediction)
    context.print(lines.length === 0 ? 'No changes.' : 'Changes:')
    for (const line of lines) context.print(`  ${printableLine(line)}`)
    for (const warning of prediction.Warnings) context.warn(indentedMessage(warning))
  } catch (error) {
    if (!(error instanceof ApiError)) throw error
    // The stack is valid, and dry runs have limits that deployments do not have.
    context.warn(`The changes cannot be shown in advance: ${error.message}`)
  }
}
