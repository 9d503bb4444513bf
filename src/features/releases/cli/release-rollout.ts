/** Plans a rollout, uploads its release and starts it. */
import type { RolloutPlanJson, RolloutRequestJson } from '../api-types.ts'
import { ApiError, type ApiClient } from '../../../client/connection.ts'
import { sizeText } from '../../../formats/size-text.ts'
import type { ExecutableSource } from '../send-executable.ts'
import { Canvas, progressBar } from '../../../cli/output/canvas.ts'
import type { CommandContext } from '../../../cli/parser/command.ts'
import { watchRollout } from './watch-rollout.ts'
import type { RolloutRelease } from '../../../setup/release-files.ts'

type Options = Omit<RolloutRequestJson, 'Release'>

/**
 * Has the manager verify the release and plan its rollout. Nothing is uploaded or changed.
 * @param release undefined for the release of the current rollout
 * @throws ApiError if the manager refuses the release
 */
export async function planRollout(
  client: ApiClient,
  release: RolloutRelease | undefined,
  options: Options = {},
): Promise<RolloutPlanJson> {
  const body = requestBody(release, options)
  try {
    return await client.request('POST /skein/rollout/plan', { body })
  } catch (error) {
    if (!(error instanceof ApiError) || !error.message.includes('daemon is too old')) throw error
    const problem = 'this daemon is too old to upgrade the swarm through the mesh'
    throw new ApiError(error.status, `${problem}; upgrade the nodes with: skein machine upgrade`)
  }
}

interface Start {
  readonly plan: RolloutPlanJson
  readonly release: RolloutRelease | undefined
  /** The same as for the plan. */
  readonly options?: Options
}

/** Uploads what the manager lacks, and carries out the plan. */
export async function startRollout(
  context: Pick<CommandContext, 'client' | 'console'>,
  { plan, release, options = {} }: Start,
): Promise<void> {
  if (!plan.Changes && !plan.Exists) return
  const { Version: version } = plan.Rollout
  for (const { architecture, digest, source, bases = [] } of release?.files ?? []) {
    if (source === undefined || !plan.Uploads.includes(architecture)) continue
    await upload(context, { version, architecture, digest, source, bases })
  }
  await context.client.request('POST /skein/rollout', { body: requestBody(release, options) })
}

function requestBody(release: RolloutRelease | undefined, options: Options): RolloutRequestJson {
  if (release === undefined) return options
  const digests = release.files.map(({ architecture, digest }) => [architecture, digest] as const)
  return { ...options, Release: { Version: release.version, Digests: Object.fromEntries(digests) } }
}

async function upload(
  { client, console }: Pick<CommandContext, 'client' | 'console'>,
  executable: ExecutableSource,
): Promise<void> {
  const { sendExecutable } = await import('../send-executable.ts')
  const name = `Skein ${executable.version} for linux-${executable.architecture}`
  const canvas = new Canvas(console)
  const { sentBytes } = await sendExecutable(client, executable, (progress) => {
    if (!console.isTerminal) return
    const bar = progressBar(progress.sentBytes / Math.max(1, progress.missingBytes))
    canvas.draw([`Uploading ${name}`, `${bar} ${sizeText(progress.sentBytes)}`])
  })
  if (console.isTerminal) canvas.draw([])
  console.write(`Uploaded ${name}: the manager lacked ${sizeText(sentBytes)} of it.\n`)
}

/** Resolves to the exit code. */
export async function rollOut(
  context: CommandContext,
  release: RolloutRelease,
  { detach }: { readonly detach: boolean },
): Promise<number> {
  const plan = await planRollout(context.client, release)
  for (const warning of plan.Warnings) context.console.writeError(`WARNING: ${warning}\n`)
  await startRollout(context, { plan, release })
  if (!plan.Changes && !plan.Exists) return 0
  if (!detach) return await watchRollout(context)
  context.console.write('To follow the upgrade, run: skein swarm upgrade --watch\n')
  return 0
}
