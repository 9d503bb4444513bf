/** Decides what to do with the release in a bundle, and rolls it out. */
import type { BundleCheckJson } from './api-types.ts'
import { repositoryFiles } from '../../trust/tuf/repository-json.ts'
import { openFiles } from './file/packed-files.ts'
import { bundleName, type Bundle } from './manifest.ts'
import { ApiError, type ApiClient } from '../../client/connection.ts'
import { compareVersions, isVersion } from '../../formats/semver.ts'
import { normalisePlatform } from '../../image/oci/platform.ts'
import { executableName, releaseProblem } from '../../trust/tuf/releases.ts'
import { verifyRepository } from '../../trust/tuf/repository.ts'
import type { RolloutRelease } from '../../setup/release-files.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'

export interface ReleasePlan {
  /** Undefined if there is nothing to roll out. */
  readonly release?: RolloutRelease
  readonly notes: readonly string[]
  readonly problems: readonly string[]
  /** Set if the bundle is a delta, and the swarm lacks the release that it builds on. */
  readonly lacksBase?: boolean
}

interface Swarm {
  readonly client: ApiClient
  readonly nodes: readonly NodeJson[]
  readonly check: BundleCheckJson
}

const SKIP_ADVICE = 'to apply only the stack, add --skip-release'

/** Changes nothing. The manager itself can plan a rollout only once it has the signatures. */
export async function planRelease(bundle: Bundle, swarm: Swarm): Promise<ReleasePlan> {
  const { release: version, content, base } = bundle.manifest
  if (version === undefined) return { notes: [], problems: [] }
  const { client, nodes, check } = swarm
  const running = await managerVersion(swarm)
  const isOlder = (other = ''): boolean => !isVersion(other) || compareVersions(other, version) < 0
  const isBehind = nodes.some(({ Description }) => isOlder(Description.Engine.EngineVersion))
  if (!isBehind || (isVersion(running) && compareVersions(running, version) > 0)) {
    const note = `Skipping the bundle's release ${version}: the swarm already runs ${running}.`
    return { notes: [note], problems: [] }
  }
  const needed = new Set(nodes.map(architectureOf))
  const files = (await openFiles(bundle.file, content))
    .filter(({ name }) => needed.has(name))
    .map((file) => ({ ...file, version, architecture: file.name }))
  const { catalogue } = verifyRepository(repositoryFiles(check.Repository))
  const problems = files.flatMap((file) => releaseProblem(catalogue, file) ?? [])
  if (files.length === 0) problems.push(`release ${version} has no executable for these nodes`)
  const otherProblems = problems.length
  for (const file of files) {
    if (base === undefined || file.source.held === undefined) continue
    // The manager fetches a base that it lacks from a node that runs it.
    const isRunning = nodes.some(
      (node) =>
        architectureOf(node) === file.architecture &&
        node.Description.Engine.EngineVersion === base.release,
    )
    if (isRunning) continue
    if ((await hasAll(client, [file.digest])) || (await hasAll(client, file.bases))) continue
    problems.push(
      `${executableName(file)} builds on the release in bundle ${bundleName(base)}, which this ` +
        'swarm lacks; use a bundle that was created without --since',
    )
  }
  return {
    release: { version, files },
    notes: [],
    lacksBase: problems.length > otherProblems,
    problems: problems.map((problem) => `${problem}; ${SKIP_ADVICE}`),
  }
}

/** `/version` reports the version of Docker that Skein is compatible with, and not its own. */
async function managerVersion({ client, nodes }: Swarm): Promise<string> {
  const info = (await client.get('/info')) as { readonly Swarm: { readonly NodeID: string } }
  return nodes.find(({ ID }) => ID === info.Swarm.NodeID)?.Description.Engine.EngineVersion ?? ''
}

function architectureOf({ Description: { Platform } }: NodeJson): string {
  const { architecture } = normalisePlatform({
    os: Platform.OS,
    architecture: Platform.Architecture,
  })
  return architecture === 'amd64' ? 'x64' : architecture
}

async function hasAll(client: ApiClient, digests: readonly string[]): Promise<boolean> {
  try {
    for (const digest of digests)
      await client.request('GET /skein/executables/{digest}', { parameters: { digest } })
    return true
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return false
    throw error
  }
}
