/** `skein trust rotate`, which changes the keys by signing the next root. */
import { pluralise } from '../../../base/wording.ts'
import { decodePublicKey, generateKey, shortKeyId } from '../../../trust/tuf/keys.ts'
import type { SigningKey } from '../../../trust/tuf/keys.ts'
import { verifyRoots } from '../../../trust/tuf/repository.ts'
import { extendRoots } from '../../../trust/tuf/root-chain.ts'
import { describeRoot, signRoot } from '../../../trust/tuf/signing.ts'
import type { ListedKey, RootDefinition } from '../../../trust/tuf/signing.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, invalidFlag, rejectFlags } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { ORPHANED_FLAG, SIGNING_FLAGS } from '../../../cli/signing/flags.ts'
import type { KeyRing } from '../../../cli/signing/key-ring.ts'
import { Publisher, fetchRepository } from '../../../cli/signing/publisher.ts'
import { readText } from '../../../cli/signing/trust-directory.ts'
import {
  NEW_ROOT_FLAGS,
  generateRootKeys,
  chooseThreshold,
  rootExpiry,
  storeKeys,
} from './new-root.ts'

export const rotate: Command = {
  usage: '[OPTIONS]',
  short: "Sign a new root; by default, one that replaces this machine's signing key",
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'add-signer', kind: 'list', value: 'path', help: 'Add the public key of a signer' },
    { name: 'new-signer', kind: 'boolean', help: "Replace or create this machine's signing key" },
    { name: 'remove-signer', kind: 'list', value: 'id', help: 'Remove a signing key' },
    {
      name: 'root-key',
      kind: 'list',
      value: 'path',
      help: 'Current root key to sign with (default: those in the trust directory)',
    },
    ORPHANED_FLAG,
    ...NEW_ROOT_FLAGS,
    ...SIGNING_FLAGS,
  ],
  async run(context, args) {
    await rotateRoot(context, args)
    return 0
  },
}

async function rotateRoot(context: CommandContext, args: Arguments): Promise<void> {
  const publisher = new Publisher(context, args)
  const { keys } = publisher
  const remote = await fetchRepository(context)
  const local = await publisher.localCopy()
  const roots = extendRoots(local.roots, remote.files.roots)
  const current = describeRoot(verifyRoots(roots))

  const newRootKeys = generateRootKeys(args)
  const rootKeys = newRootKeys ?? current.rootKeys
  const keepsThreshold = newRootKeys === undefined && !args.has('threshold')
  const threshold = keepsThreshold ? current.threshold : chooseThreshold(args, rootKeys.length)
  const expiresMs = rootExpiry(context, args, current.expiresMs)
  const { signers, key } = await chooseSigners(args, keys, current)
  if (key === undefined && newRootKeys === undefined)
    rejectFlags(args, ['encrypt'], 'protects only new keys; add --new-signer or --new-root-keys')
  const needed = Math.max(current.threshold, newRootKeys === undefined ? threshold : 0)
  const holders = await unlockRootKeys(keys, current, needed)
  const next = { version: current.version + 1, expiresMs, rootKeys, threshold, signers }
  const chain = [...roots, signRoot(next, [...holders, ...(newRootKeys ?? [])])]

  // Fail before any key is stored.
  publisher.merge(local, remote, verifyRoots(chain))
  const signingKey = key ?? (await keys.signingKey(signers))
  const report = await storeKeys(keys, { rootKeys: newRootKeys ?? [], threshold, key })
  try {
    await publisher.publish({ local: { ...local, roots: chain }, key: signingKey })
  } catch (error) {
    // Even a swarm that refuses the signed root has seen it, and can present it later.
    if (report !== '') {
      context.console.writeError(
        'WARNING: the rotation may still take effect. Keep both the old and the new keys in ' +
          `${publisher.directory.path}; skein trust info shows which ones are in use.\n`,
      )
    }
    throw error
  }
  const ids = signers.map(({ id }) => shortKeyId(id)).join(', ')
  context.console.write(
    `Root version ${next.version} has these signing keys: ${ids}\n${report}` +
      'If other swarms share this root, run skein trust publish for each of them.\n',
  )
}

/** Returns the signers of the next root, and this machine's key if it gets a new one. */
async function chooseSigners(
  args: Arguments,
  keys: KeyRing,
  { signers: current }: RootDefinition,
): Promise<{ signers: readonly ListedKey[]; key: SigningKey | undefined }> {
  const changes = ['add-signer', 'remove-signer', 'new-root-keys', 'threshold', 'root-expires']
  const isReplacing = args.flag('new-signer') || !changes.some((name) => args.has(name))
  const removed = args.list('remove-signer').map((prefix) => findSigner(current, prefix))
  const own = isReplacing ? await keys.find('signing', current) : []
  if (isReplacing && own.length === 0 && !args.flag('new-signer')) {
    throw new CommandError(
      'this machine has no signing key to replace; if it is lost, run: ' +
        'skein trust rotate --new-signer --remove-signer ID (see skein trust info)',
    )
  }
  // If the old key has a passphrase, unlocking it makes the new key get one too.
  for (const file of own) await keys.unlock(file)
  const key = isReplacing ? generateKey() : undefined
  const added = await Promise.all(args.list('add-signer').map(readPublicKey))
  const signers = new Map([...current, ...added, ...(key ? [key] : [])].map((k) => [k.id, k]))
  for (const { id } of [...removed, ...own]) signers.delete(id)
  if (signers.size === 0) throw new CommandError('no signing key would be left; add --new-signer')
  return { signers: [...signers.values()], key }
}

function findSigner(signers: readonly ListedKey[], prefix: string): ListedKey {
  const [signer, other] = signers.filter(({ id }) => id.startsWith(prefix.toLowerCase()))
  if (prefix !== '' && signer !== undefined && other === undefined) return signer
  const ids = signers.map(({ id }) => shortKeyId(id)).join(', ')
  throw invalidFlag('remove-signer', prefix, `must identify one of the signing keys: ${ids}`)
}

async function readPublicKey(path: string): Promise<ListedKey> {
  const text = await readText(path)
  try {
    return decodePublicKey(text)
  } catch {
    throw new CommandError(`${path} is not an Ed25519 public key; see: skein trust keygen`)
  }
}

async function unlockRootKeys(
  keys: KeyRing,
  { rootKeys }: RootDefinition,
  needed: number,
): Promise<SigningKey[]> {
  const files = await keys.find('root', rootKeys)
  if (files.length < needed) {
    throw new CommandError(
      `this rotation needs ${pluralise(needed, 'root key')} but has ${files.length}; give each ` +
        `with --root-key FILE (the IDs are ${rootKeys.map(({ id }) => shortKeyId(id)).join(', ')})`,
    )
  }
  const unlocked: SigningKey[] = []
  for (const file of files.slice(0, needed)) unlocked.push(await keys.unlock(file))
  return unlocked
}
