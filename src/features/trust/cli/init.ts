/** `skein trust init` and `keygen`, which set up a swarm or a signer. */
import { ApiError } from '../../../client/connection.ts'
import { emptyCatalogue } from '../../../trust/tuf/catalogue-changes.ts'
import { generateKey } from '../../../trust/tuf/keys.ts'
import { extendRoots } from '../../../trust/tuf/root-chain.ts'
import { signRoot } from '../../../trust/tuf/signing.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import {
  CommandError,
  rejectFlags,
  type Command,
  type CommandContext,
} from '../../../cli/parser/command.ts'
import {
  DIRECTORY_FLAG,
  ENCRYPT_FLAG,
  SIGNING_FLAGS,
  YEAR_SECONDS,
} from '../../../cli/signing/flags.ts'
import { Publisher, fetchFiles } from '../../../cli/signing/publisher.ts'
import { readRoot } from '../../../cli/signing/trust-directory.ts'
import {
  NEW_ROOT_FLAGS,
  generateRootKeys,
  chooseThreshold,
  rootExpiry,
  storeKeys,
} from './new-root.ts'

export const init: Command = {
  usage: '[OPTIONS]',
  short: "Create the swarm's trust repository, with new keys or with an existing root",
  minimum: 0,
  maximum: 0,
  flags: [
    ...NEW_ROOT_FLAGS,
    ...SIGNING_FLAGS,
    {
      name: 'root',
      kind: 'string',
      value: 'path',
      help: 'Use an existing root.json, for another swarm or on another machine',
    },
  ],
  async run(context, args) {
    const rootFile = args.text('root')
    if (rootFile === undefined) await createRoot(context, args)
    else await adoptRoot(context, args, rootFile)
    return 0
  },
}

export const keygen: Command = {
  usage: '[OPTIONS]',
  short: 'Create a signing key, and print the path of its public key',
  minimum: 0,
  maximum: 0,
  needsNoDaemon: true,
  flags: [ENCRYPT_FLAG, DIRECTORY_FLAG],
  async run(context, args) {
    const path = await new Publisher(context, args).keys.store('signing', generateKey())
    context.console.write(`${path.replace(/key$/, 'pub')}\n`)
    context.console.writeError(
      `Created ${path}. To authorise it, the holders of the root keys pass the public key to: ` +
        'skein trust rotate --add-signer FILE\n',
    )
    return 0
  },
}

async function createRoot(context: CommandContext, args: Arguments): Promise<void> {
  rejectFlags(args, ['key'], 'needs --root')
  const publisher = new Publisher(context, args)
  const { directory, keys } = publisher
  const rootKeys = generateRootKeys(args) ?? [generateKey()]
  const threshold = chooseThreshold(args, rootKeys.length)
  const expiresMs = rootExpiry(context, args)
  if ((await fetchFiles(context)) !== undefined) {
    throw new CommandError(
      'the swarm already has a trust repository; to sign for it from this machine, run skein ' +
        'trust init --root FILE, or to start over, run skein trust reset',
    )
  }
  if ((await directory.read()) !== undefined) {
    throw new CommandError(
      `${directory.path} already has a root; to share it with this swarm, add --root ` +
        `${directory.rootFile}, or for a separate root, choose another --trust-dir`,
    )
  }
  const key = generateKey()
  const root = signRoot({ version: 1, expiresMs, rootKeys, threshold, signers: [key] }, rootKeys)
  const local = { roots: [root], version: 0, catalogue: emptyCatalogue(YEAR_SECONDS) }
  const report = await storeKeys(keys, { rootKeys, threshold, key })
  // If the command is interrupted, the swarm may already depend on this root.
  await directory.save(local)
  try {
    await publisher.publish({ local, key, isFirst: true })
  } catch (error) {
    const isRefused = error instanceof ApiError && error.status < 500
    if (isRefused) await Promise.all([keys.discardNewKeys(), directory.discard()])
    throw error
  }
  context.console.write(`Public root: ${directory.rootFile}\n${report}`)
}

async function adoptRoot(context: CommandContext, args: Arguments, path: string): Promise<void> {
  const creationFlags = NEW_ROOT_FLAGS.map(({ name }) => name)
  rejectFlags(args, creationFlags, 'cannot be combined with --root')
  const publisher = new Publisher(context, args)
  const root = await readRoot(path)
  const saved = await publisher.directory.read()
  const roots = extendRoots(saved?.roots ?? [], [root])
  // The saved chain may start after this root, which must then lead to it.
  extendRoots([root], roots)
  const local = { version: 0, catalogue: emptyCatalogue(YEAR_SECONDS), ...saved, roots }
  const remote = await fetchFiles(context)
  if (remote === undefined) {
    await publisher.publish({ local, isFirst: true })
    context.console.write(`The swarm now trusts the root in ${path}.\n`)
    return
  }
  rejectFlags(args, ['expires'], 'does not apply to an existing repository; use skein trust renew')
  const known = extendRoots(roots, remote.roots)
  extendRoots(remote.roots, known)
  await publisher.directory.save({ ...local, roots: known })
  context.console.write(`The swarm uses this root, which is now in ${publisher.directory.path}.\n`)
}
