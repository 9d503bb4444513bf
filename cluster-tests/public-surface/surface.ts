/**
 * The public surface of a release: everything that scripts and programs can depend on, as lists of
 * one-line entries. A later release is compatible if its lists contain every entry. Help texts and
 * messages are not part of the surface. See docs/internals/formats.md.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { CliSession, cliMain } from '../../scripts/docs/cli-session.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { listCommands } from './commands.ts'
import { listOutput } from './output.ts'
import type { RaftSurface } from './raft-exports.ts'
import { listRoutes } from './routes.ts'

/** The part of the surface that is observed by running the CLI and a daemon. */
export interface ProgramSurface {
  readonly commands: string[]
  readonly variables: string[]
  readonly routes: string[]
  readonly columns: string[]
  readonly fields: string[]
}

export type Surface = ProgramSurface & RaftSurface

/** The directory that holds each release's recorded surface, such as `0.2.0.json`. */
export const RECORDS_DIRECTORY = join(import.meta.dirname, 'testdata')

/**
 * Matches Skein's public environment variables, as opposed to the many others that Node and the
 * dependencies read.
 */
const PUBLIC_VARIABLE =
  /^(?:SKEIN_(?!TEST_)\w+|DOCKER_(?:HOST|CONFIG)|XDG_(?:CACHE|CONFIG|DATA)_HOME|NO_COLOR|NOTIFY_SOCKET)$/

const SUBNET = 173

/** Runs the CLI and a daemon from the checkout at `root`, and tries each of `candidateRoutes`. */
export async function observeProgram(
  root: string,
  candidateRoutes: Iterable<string>,
): Promise<ProgramSurface> {
  await using swarm = new TestSwarm(1, SUBNET)
  const daemon = swarm.node(0)
  const trace = join(swarm.directory, 'variables')
  const execArgv = ['--import', `${import.meta.resolve('./trace-environment.ts')}?file=${trace}`]
  const env = { HOME: swarm.directory, SKEIN_HOST: `unix://${daemon.socket}` }
  using cli = new CliSession(root, { env, execArgv })

  const commands = await listCommands(cli)
  // With this flag the daemon can also run tasks on hosts that do not support containers.
  const flags = commands.includes('skein daemon --isolation VALUE') ? ['--isolation', 'copy'] : []
  await daemon.restart({ command: [process.execPath, ...execArgv, cliMain(root)], flags })
  const routes = await listRoutes(daemon.socket, candidateRoutes)
  const output = await listOutput({ cli, swarm, offered: new Set([...commands, ...routes]) })
  // The variables that SKEIN_HOST overrides are read only when it is not set.
  using withoutHost = new CliSession(root, { env: { HOME: swarm.directory }, execArgv })
  await withoutHost.run(['context', 'show'])
  const names = readFileSync(trace, 'utf8').split('\n')
  const variables = names.filter((name) => PUBLIC_VARIABLE.test(name))
  return { commands, variables, routes, ...output }
}
