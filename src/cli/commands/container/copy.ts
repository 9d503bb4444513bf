/** `skein cp` copies files between a container and the machine that the CLI runs on. */
import { lstatSync, statSync } from 'node:fs'
import { lstat, readlink, realpath } from 'node:fs/promises'
import { basename, dirname, resolve } from 'node:path'
import { Readable } from 'node:stream'
import { getSystemErrorMessage } from 'node:util'
import { clientCalls } from '../../../host/files/file-calls.ts'
import { Directory, toByteString } from '../../../host/files/rooted-files.ts'
import { archiveTree } from '../../../host/files/tree-archive.ts'
import { TreeReader, type TreeItem } from '../../../host/files/tree-reader.ts'
import { ContainerApi } from '../../client/container-api.ts'
import { saveArchive } from '../../client/save-archive.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type Console } from '../../parser/command.ts'
import { openInput } from '../../client/input.ts'
import { STAGING_PREFIX, extractCopy } from './copy-extract.ts'
import { CONTENTS, findCopyTarget, namesDirectory, sourceName } from './copy-target.ts'
import type { CopyDestination } from './copy-target.ts'

/** The path that stands for a tar archive on standard input or output. */
const STREAM = '-'

interface Copy {
  readonly container: ContainerApi
  readonly source: string
  readonly destination: string
  readonly args: Arguments
  readonly console: Console
}

export const copy: Command = {
  usage: '[OPTIONS] [CONTAINER:]SRC_PATH [CONTAINER:]DEST_PATH',
  short:
    'Copy files between a container and this machine. End SRC_PATH with "/." to copy the ' +
    'contents of a directory. Use "-" as the local path for a tar archive on STDIN or STDOUT.',
  examples: [
    {
      help: 'Copy a file out of the first replica of a service',
      line: 'skein cp web.1:/etc/nginx/nginx.conf .',
    },
    {
      help: 'Copy the contents of a directory into a container',
      line: 'skein cp ./site/. web.1:/usr/share/nginx/html',
    },
  ],
  minimum: 2,
  maximum: 2,
  flags: [
    {
      name: 'archive',
      short: 'a',
      kind: 'boolean',
      help: "Keep owners when copying out, or make the container's user the owner when copying in",
    },
    { name: 'follow-link', short: 'L', kind: 'boolean', help: 'Follow SRC_PATH if it is a link' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Do not report success on a terminal' },
  ],
  async run({ client, console }, args) {
    const [from = '', to = ''] = args.positionals
    const [source, destination] = [splitOperand(from), splitOperand(to)]
    const name = source.container ?? destination.container
    if (name === undefined) throw new CommandError('one of the paths must start with CONTAINER:')
    if (source.container !== undefined && destination.container !== undefined) {
      throw new CommandError('copying between containers is not supported')
    }
    const container = new ContainerApi(client, name)
    // Tells a missing container from a missing file, which the archive requests do not.
    await container.inspect()
    const request = { container, source: source.path, destination: destination.path, args, console }
    const isOutward = source.container !== undefined
    await (isOutward ? copyOut(request) : copyIn(request)).catch((error: unknown) => {
      throw toLocalFileError(error, isOutward ? `cannot copy to ${to}` : `cannot copy ${from}`)
    })
    if (process.stderr.isTTY && !args.flag('quiet') && to !== STREAM) {
      console.writeError(`Successfully copied to ${to}\n`)
    }
    return 0
  },
}

/** Splits `CONTAINER:PATH`. A local path may contain a colon if it starts with `/` or `.`. */
function splitOperand(text: string): { readonly container?: string; readonly path: string } {
  const [, container, path = text] = /^([^/.:][^:]*):(.*)$/s.exec(text) ?? []
  if (path === '') throw new CommandError(`"${text}": the path cannot be empty`)
  return container === undefined ? { path } : { container, path }
}

async function copyOut({ container, source, destination, args, console }: Copy): Promise<void> {
  const linkTarget = args.flag('follow-link')
    ? (await container.stat(source))?.linkTarget
    : undefined
  const archive = container.readArchive(linkTarget ?? source)
  if (destination === STREAM) {
    if (!console.isTerminal) return saveArchive(console, undefined, archive)
    throw new CommandError('refusing to write an archive to a terminal; redirect the output')
  }
  const preservesAll = args.flag('archive') && process.geteuid?.() === 0
  if (args.flag('archive') && !preservesAll) {
    console.writeError('WARNING: only root can keep the owners; the files will belong to you\n')
  }
  await extractCopy(archive, {
    name: sourceName(source),
    destination: await findLocalDestination(destination),
    preservesAll,
    onSkipped: (path) => {
      const advice = process.platform === 'linux' ? '; root can copy it with -a' : ''
      console.writeError(`WARNING: skipped the special file ${path}${advice}\n`)
    },
  })
}

/** Follows symbolic links, including one whose target does not exist yet. */
async function findLocalDestination(path: string): Promise<CopyDestination> {
  // This also fails on a loop of links.
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats !== undefined && !stats.isDirectory() && !stats.isFile()) {
    const advice = 'use "-" to write a tar archive to standard output'
    throw new CommandError(`${path}: not a directory or a regular file; ${advice}`)
  }
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === true) {
    return findLocalDestination(resolve(await realpath(dirname(path)), await readlink(path)))
  }
  return { path, kind: stats === undefined ? 'missing' : stats.isFile() ? 'file' : 'directory' }
}

async function copyIn({ container, source, destination, args }: Copy): Promise<void> {
  const options = { isOwnedByUser: args.flag('archive') }
  const found = await findContainerDestination(container, destination)
  if (source === STREAM) {
    if (found.kind !== 'directory') {
      throw new CommandError(`${destination}: an archive can only be extracted into a directory`)
    }
    return container.writeArchive(found.path, await openInput('copy', STREAM), options)
  }
  const isFollowed = args.flag('follow-link') || namesDirectory(source) || basename(source) === '..'
  const path = isFollowed ? await realpath(source) : source
  const stats = await lstat(path)
  if (stats.isSocket()) throw new CommandError(`cannot copy ${source}: it is a socket`)
  const isDirectory = stats.isDirectory()
  const { directory, name } = findCopyTarget({ name: sourceName(source), isDirectory }, found)
  const archive = Readable.from(archiveTree(readLocalTree(path, name)))
  try {
    await container.writeArchive(directory, archive, options)
  } catch (error) {
    // A local file that cannot be read also breaks the connection, but is the real cause.
    throw archive.errored ?? error
  } finally {
    archive.destroy()
  }
}

/**
 * `TreeReader` skips any file that has vanished. That must not apply to the source itself, or a
 * source that cannot be reached would be copied as an empty archive.
 * @yields the files at `path`, renamed to `name`
 */
async function* readLocalTree(path: string, name: string): AsyncGenerator<TreeItem> {
  const reader = new TreeReader()
  if (name === CONTENTS) {
    // Without an entry for the source directory, the destination keeps its own mode and owner.
    await using source = await Directory.openRoot(path, clientCalls())
    yield* reader.readAll(source, '')
    return
  }
  await using parent = await Directory.openRoot(dirname(path), clientCalls())
  const source = await parent.entry(toByteString(basename(path) || '.'))
  if (source.stats === undefined) throw new CommandError(`cannot copy ${path}: it has disappeared`)
  yield* reader.read(source, toByteString(name))
}

async function findContainerDestination(
  container: ContainerApi,
  destination: string,
): Promise<CopyDestination> {
  const direct = await container.stat(destination)
  const link = direct?.linkTarget
  const path = link === undefined ? destination : resolve('/', dirname(destination), link)
  const stat = link === undefined ? direct : await container.stat(path)
  return { path, kind: stat === undefined ? 'missing' : stat.isDirectory ? 'directory' : 'file' }
}

/** Words a system error without its path, which is usually below `/proc/self/fd`. */
function toLocalFileError(error: unknown, subject: string): unknown {
  const { errno, path = '' } = error as NodeJS.ErrnoException
  if (errno === undefined) return error
  const name = basename(path.replace(/^\/proc\/self\/fd\/\d+/, ''))
  const detail =
    name === '' || name === '.' || name.startsWith(STAGING_PREFIX) || subject.endsWith(name)
      ? ''
      : `${name}: `
  return new CommandError(`${subject}: ${detail}${getSystemErrorMessage(errno)}`)
}
