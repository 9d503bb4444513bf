/** `skein image build` */
import { rm, writeFile } from 'node:fs/promises'
import { describeFileError, readBytes } from '../../../compose/source-text.ts'
import { statOutput } from '../../../host/files/output-path.ts'
import { buildSource, streamContext, type BuildSource } from './build-context.ts'
import { builderFlag, parseBuilder } from '../../../cli/flags/builder-flag.ts'
import { ImageBuilder, buildKitProblem, chooseBuilder } from './image-builder.ts'
import type { BuildOptions } from './build-api.ts'
import { parseUlimit } from '../../../cli/flags/container-flags.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, QUIET_FLAG, usageError } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { openInput } from '../../../cli/client/input.ts'

/** The flags that the node's builder does not support. */
const BUILDKIT_FLAGS = ['build-context', 'cache-from', 'secret', 'ssh']

export const build: Command = {
  usage: '[OPTIONS] PATH | URL | -',
  short: 'Build an image from a Dockerfile',
  examples: [
    {
      help: 'Build the Dockerfile in this directory on the node',
      line: 'skein build -t shop/web:2 .',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'add-host', kind: 'list', help: 'Add a host-to-IP mapping for RUN (HOST:IP)' },
    {
      name: 'build-arg',
      kind: 'list',
      help: 'Set a build argument (NAME=VALUE, or NAME to take the value from the environment)',
    },
    { name: 'build-context', kind: 'list', help: 'Add a named context (NAME=PATH); needs Docker' },
    builderFlag('node'),
    { name: 'cache-from', kind: 'list', help: 'Use an external build cache; needs Docker' },
    {
      name: 'file',
      short: 'f',
      kind: 'string',
      help: 'Path to the Dockerfile, or "-" to read from stdin (default "PATH/Dockerfile")',
    },
    { name: 'iidfile', kind: 'string', help: 'Write the image ID to this file' },
    { name: 'label', kind: 'list', help: 'Set a label on the image (NAME=VALUE)' },
    { name: 'network', kind: 'string', help: 'Networking mode for RUN instructions' },
    { name: 'no-cache', kind: 'boolean', help: 'Do not use the build cache' },
    {
      name: 'platform',
      kind: 'list',
      help: 'Platforms to build for, such as linux/amd64,linux/arm64',
    },
    { name: 'pull', kind: 'boolean', help: 'Always try to pull newer versions of the base images' },
    { ...QUIET_FLAG, help: 'Print only the image ID, or the output if the build fails' },
    { name: 'secret', kind: 'list', help: 'Pass a secret to RUN (id=ID,src=PATH); needs Docker' },
    { name: 'shm-size', kind: 'bytes', help: 'Size of /dev/shm for RUN instructions' },
    {
      name: 'ssh',
      kind: 'list',
      help: 'Pass an SSH agent or key to RUN (default or ID=PATH); needs Docker',
    },
    { name: 'tag', short: 't', kind: 'list', help: 'Name of the image (NAME[:TAG])' },
    { name: 'target', kind: 'string', help: 'Stage of the Dockerfile to build' },
    { name: 'ulimit', kind: 'list', help: 'Set a ulimit for RUN instructions (NAME=SOFT[:HARD])' },
  ],
  async run(context, args) {
    const options = parseBuildOptions(context, args)
    const source = await openContext(args)
    const quiet = args.flag('quiet')
    const idFile = args.text('iidfile')
    if (idFile !== undefined) await removeOldId(idFile)
    const choice = await chooseBuilder(context, parseBuilder(args))
    const flag = BUILDKIT_FLAGS.find((name) => args.has(name))
    const needsBuildKit = flag !== undefined || !('archive' in source)
    const problem = needsBuildKit ? buildKitProblem(choice) : undefined
    if (problem !== undefined) {
      throw new CommandError(`${flag === undefined ? 'URLs are' : `--${flag} is`} ${problem}`)
    }
    await using builder = new ImageBuilder(context, { ...choice, quiet })
    const id = await builder.build({ source, options, needsBuildKit })
    if (quiet) context.console.write(`${id}\n`)
    if (idFile !== undefined) await checkIdFile(idFile, writeFile(idFile, id))
    return 0
  },
}

function parseBuildOptions({ environment }: CommandContext, args: Arguments): BuildOptions {
  return {
    tags: args.list('tag'),
    args: parsePairs(args, 'build-arg', (name) => environment[name]),
    labels: parsePairs(args, 'label', () => ''),
    platforms: args.list('platform').flatMap((text) => text.split(',').map((item) => item.trim())),
    extraHosts: args.list('add-host').map((entry) => entry.replace(/^([^:=]+)=/, '$1:')),
    target: args.text('target'),
    network: args.text('network'),
    sharedMemoryBytes: args.number('shm-size', 'bytes'),
    ulimits: args.list('ulimit').map(parseUlimit),
    noCache: args.flag('no-cache'),
    pull: args.flag('pull'),
    buildKit: {
      secrets: args.list('secret'),
      variables: {},
      ssh: args.list('ssh'),
      contexts: parsePairs(args, 'build-context', () => ''),
      entitlements: [],
      cacheFrom: args.list('cache-from'),
    },
  }
}

/** Parses `NAME=VALUE` flags. A bare name is left out unless `fallback` has a value for it. */
function parsePairs(
  args: Arguments,
  flag: string,
  fallback: (name: string) => string | undefined,
): Record<string, string> {
  const pairs = args.list(flag).flatMap((text) => {
    const [name = '', ...rest] = text.split('=')
    if (name === '') {
      const message = `invalid argument "${text}" for "--${flag}" flag: the name is missing`
      throw usageError(message)
    }
    const value = rest.length === 0 ? fallback(name) : rest.join('=')
    return value === undefined ? [] : [[name, value] as const]
  })
  return Object.fromEntries(pairs)
}

async function openContext(args: Arguments): Promise<BuildSource> {
  const [path = ''] = args.positionals
  const file = args.text('file')
  if (path !== '-') return buildSource(path, file === '-' ? readBytes(file) : file)
  if (file === '-') {
    throw new CommandError('stdin cannot supply both the build context and the Dockerfile')
  }
  return streamContext(await openInput('build', path), file)
}

async function checkIdFile(path: string, operation: Promise<void>): Promise<void> {
  try {
    await operation
  } catch (error) {
    const reason = describeFileError(error as NodeJS.ErrnoException)
    throw new CommandError(`cannot write the image ID to ${path}: ${reason}`)
  }
}

/** An ID from an earlier build must not survive a failure. Devices and pipes are left alone. */
async function removeOldId(path: string): Promise<void> {
  const stats = await statOutput(path)
  if (stats !== undefined && !stats.isFile() && !stats.isDirectory()) return
  await checkIdFile(path, rm(path, { force: true }))
}
