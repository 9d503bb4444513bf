/** Reads what the operator supplies for a site: variables, and the files of secrets. */
import { dirname } from 'node:path'
import type { Site } from '../template/site-stack.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { Variables } from '../../../compose/interpolate.ts'
import { readSource } from '../../../compose/source-text.ts'
import { copyVariables, withDotEnv } from '../../../compose/variable-files.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import {
  CommandError,
  invalidFlag,
  type CommandContext,
  type Flag,
} from '../../../cli/parser/command.ts'

export const ROOT_FLAG: Flag = {
  name: 'root',
  kind: 'string',
  value: 'path',
  help: 'Make a swarm without a trust repository trust this root.json',
}

export const SITE_FLAGS: readonly Flag[] = [
  {
    name: 'env',
    short: 'e',
    kind: 'list',
    value: 'NAME[=VALUE]',
    help: "Set one of the site's variables; without a value, it is taken from the environment",
  },
  {
    name: 'env-file',
    kind: 'list',
    value: 'file',
    help: "Read the site's variables from a file; later files override earlier ones",
  },
  {
    name: 'secret',
    kind: 'list',
    value: 'NAME=FILE',
    help: 'Read a secret from this file, or "-" to read from stdin',
  },
]

/**
 * The shell's variables are not used, so that the result does not depend on who applies the bundle.
 * An unset variable inside an env file is a problem, because it would cut a password short.
 */
export async function readSite(
  context: CommandContext,
  args: Arguments,
): Promise<{ readonly site: Site; readonly problems: readonly string[] }> {
  const problems: string[] = []
  const report = (problem: string): void => void problems.push(problem)
  const files = args.list('env-file')
  const given = flagVariables(context, args)
  const variables = files.reduce<Variables>(
    (earlier, file) => withDotEnv({ file, text: readSource(file) }, given, report, earlier),
    given,
  )
  const secrets = await new SwarmApi(context.client).secretsOrConfigs('secrets')
  const site = {
    variables,
    hasEnvFile: files.length > 0,
    directory: dirname(files.at(-1) ?? '.'),
    secretFiles: new Map(args.list('secret').map(parseSecret)),
    secrets: new Set(secrets.map(({ Spec }) => Spec.Name)),
  }
  return { site, problems }
}

function flagVariables({ environment }: CommandContext, args: Arguments): Variables {
  const variables = copyVariables({})
  for (const text of args.list('env')) {
    const [, name, value] = /^([^\s=#]+)(?:=(.*))?$/s.exec(text) ?? []
    if (name === undefined) throw new CommandError('--env needs NAME=VALUE or NAME')
    variables[name] = value ?? environment[name]
    if (variables[name] === undefined) throw invalidFlag('env', name, 'the variable is not set')
  }
  return variables
}

function parseSecret(text: string): [string, string] {
  const [, name, path] = /^([^=]+)=(.+)$/s.exec(text) ?? []
  if (name === undefined || path === undefined) throw new CommandError('--secret needs NAME=FILE')
  return [name.trim(), path]
}
