/** `skein doctor` */
import { printableData } from '../../../base/printable.ts'
import { requireLinux } from '../../../host/requirements/linux.ts'
import { OPTION_FLAGS, daemonOptions } from '../../daemon.ts'
import { settingFindings } from '../../setting-warnings.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, OBJECT_FORMAT_FLAG, rejectFlags } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import type { Finding } from '../../../setup/doctor/doctor.ts'
import type { RunningDaemon } from '../../../setup/doctor/network-checks.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'
import { hostFlag, isRemoteHost } from '../../client/hosts.ts'
import { printObject } from '../inspect.ts'
import { checkLink } from '../node/links.ts'
import { defaultDataDirectory, defaultSocketPath } from '../../default-paths.ts'
import { featureHooks } from '../../commands.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'

const LEVEL_LABELS = { pass: 'ok  ', warn: 'WARN', fail: 'FAIL' } as const

/** How long to wait for the daemon to report its settings. */
const DAEMON_TIMEOUT_MS = 5000

interface LocalDaemon extends RunningDaemon {
  readonly dataDirectory: string
  readonly runtime: string
  readonly tpm: InfoJson['SkeinTpm']
}

export const doctor: Command = {
  usage: '[OPTIONS] [NODE]',
  short: 'Check this host, or its link to a node, for problems. Exits with 1 if a check fails.',
  minimum: 0,
  maximum: 1,
  flags: [
    OBJECT_FORMAT_FLAG,
    { name: 'data-dir', kind: 'string', help: 'Data directory that the daemon will use' },
    {
      name: 'listen-addr',
      kind: 'string',
      help: 'Address that the daemon will listen on for other nodes',
    },
  ],
  async run(context, args) {
    const { environment } = context
    const [node] = args.positionals
    if (node !== undefined) {
      rejectFlags(
        args,
        ['data-dir', 'listen-addr'],
        'is for this machine, not for a link to a node',
      )
      return printFindings(context, args, await checkLink(context, node))
    }
    requireLinux('skein doctor', 'To check a node, run: ssh USER@HOST skein doctor')
    const daemon = await findDaemon(context)
    const [meshPort] = daemon?.meshPorts ?? []
    // The running daemon's settings apply unless a flag or a variable overrides them.
    const defaults = meshPort === undefined ? {} : { SKEIN_LISTEN_ADDR: `0.0.0.0:${meshPort}` }
    const options = daemonOptions(
      args,
      { ...defaults, ...environment },
      {
        isRoot: process.getuid?.() === 0,
        isTerminal: false,
        dataDirectory: daemon?.dataDirectory ?? defaultDataDirectory(environment),
      },
    )
    const { runDoctorChecks } = await import('../../../setup/doctor/doctor.ts')
    const featureChecks = featureHooks('doctorChecks').flat()
    const findings = await runDoctorChecks({
      ...options,
      featureChecks,
      daemon,
      daemonRuntime: daemon?.runtime,
      daemonTpm: daemon?.tpm,
    })
    const ignored = await settingFindings(OPTION_FLAGS, environment)
    return printFindings(context, args, [...findings, ...ignored])
  },
}

/**
 * Asks the selected daemon for its settings. Resolves to undefined if it is not running on this
 * machine, in which case the checks use the defaults.
 * @throws CommandError if a flag selects a daemon on another machine
 */
async function findDaemon({
  client,
  console,
  environment,
  hostChoice,
}: CommandContext): Promise<LocalDaemon | undefined> {
  const { host } = client
  if (isRemoteHost(host)) {
    const advice = `To check ${host}, log in there and run skein doctor.`
    if (hostFlag(hostChoice) !== undefined) {
      throw new CommandError(`skein doctor can check only the machine that it runs on. ${advice}`)
    }
    console.writeError(`WARNING: skein doctor checks this machine. ${advice}\n`)
    return undefined
  }
  // The keeper accepts connections while the daemon is down, but does not answer them.
  const signal = AbortSignal.timeout(DAEMON_TIMEOUT_MS)
  try {
    const info = await new SwarmApi(client).info(signal)
    const ports = await client.request('GET /skein/ports', { signal })
    return {
      nodeId: info.Swarm.NodeID,
      dataDirectory: info.DockerRootDir,
      runtime: info.DefaultRuntime,
      tpm: info.SkeinTpm,
      meshPorts: ports.MeshPorts,
      dataPathPort: ports.DataPathPort,
    }
  } catch (error) {
    if (!signal.aborted && !(error instanceof ApiError || error instanceof ConnectionError))
      throw error
    if (host !== `unix://${defaultSocketPath(environment)}`) {
      console.writeError(
        `WARNING: cannot read the settings of the daemon at ${host}; checking this machine without them\n`,
      )
    }
    return undefined
  }
}

async function printFindings(
  context: CommandContext,
  args: Arguments,
  findings: readonly Finding[],
): Promise<number> {
  const { worstLevel } = await import('../../../setup/doctor/doctor.ts')
  const level = worstLevel(findings)
  const exitCode = level === 'fail' ? 1 : 0
  if (await printObject(context, args, { level, findings })) return exitCode
  for (const { check, level: findingLevel, message, advice } of printableData(findings)) {
    context.console.write(`${LEVEL_LABELS[findingLevel]}  ${check}: ${message}\n`)
    if (advice !== undefined) context.console.write(`      ${advice}\n`)
  }
  return exitCode
}
