/** `skein doctor` */
import { printableData } from '../../../base/printable.ts'
import { daemonOptions } from '../../daemon.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import type { Finding } from '../../../daemon/doctor/doctor.ts'
import { printObject } from '../inspect.ts'
import { checkLink } from '../node/links.ts'
import { defaultDataDirectory } from '../../default-paths.ts'

const LEVEL_LABELS = { pass: 'ok  ', warn: 'WARN', fail: 'FAIL' } as const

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
      return printFindings(context, args, await checkLink(context, node))
    }
    const options = daemonOptions(args, environment, {
      isRoot: process.getuid?.() === 0,
      isTerminal: false,
      dataDirectory: defaultDataDirectory(environment),
    })
    const { runDoctorChecks } = await import('../../../daemon/doctor/doctor.ts')
    return printFindings(context, args, await runDoctorChecks(options))
  },
}

async function printFindings(
  context: CommandContext,
  args: Arguments,
  findings: readonly Finding[],
): Promise<number> {
  const { worstLevel } = await import('../../../daemon/doctor/doctor.ts')
  const level = worstLevel(findings)
  const exitCode = level === 'fail' ? 1 : 0
  if (await printObject(context, args, { level, findings })) return exitCode
  for (const { check, level: findingLevel, message, advice } of printableData(findings)) {
    context.console.write(`${LEVEL_LABELS[findingLevel]}  ${check}: ${message}\n`)
    if (advice !== undefined) context.console.write(`      ${advice}\n`)
  }
  return exitCode
}
