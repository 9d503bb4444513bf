/** `skein trust export`, `import` and `reset`, which handle the whole repository. */
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { repositoryJson } from '../../../trust/tuf/repository-json.ts'
import { errorText, isSwarmError } from '../../../base/errors.ts'
import { nameList, pluralise, shellWord } from '../../../base/wording.ts'
import { targetContent } from '../../../trust/tuf/catalogue.ts'
import { emptyCatalogue, missingChanges } from '../../../trust/tuf/catalogue-changes.ts'
import { displayName } from '../../../trust/tuf/image-paths.ts'
import { isSignerTrusted, parseRoot, verifyRepository } from '../../../trust/tuf/repository.ts'
import type { Repository } from '../../../trust/tuf/repository.ts'
import { extendRoots } from '../../../trust/tuf/root-chain.ts'
import { CommandError, type Command } from '../../../cli/parser/command.ts'
import { fetchFiles, fetchRepository } from '../../../cli/signing/publisher.ts'
import { isListedPath } from './release-targets.ts'
import { readExport } from '../../../cli/signing/trust-directory.ts'

export const exportRepository: Command = {
  usage: 'DIRECTORY',
  short: "Write the swarm's repository to a directory, for other swarms or any TUF client",
  minimum: 1,
  maximum: 1,
  flags: [],
  async run(context, { positionals: [directory = ''] }) {
    const { files, version, catalogue } = await fetchRepository(context)
    const contents = [
      ...[...catalogue.entries].map(([path, entry]) => [`targets/${path}`, targetContent(entry)]),
      ...files.roots.map((root) => [`${parseRoot(root).signed.version}.root.json`, root]),
      ['root.json', files.roots.at(-1)],
      ['targets.json', files.targets],
      ['snapshot.json', files.snapshot],
      ['timestamp.json', files.timestamp],
    ]
    try {
      await mkdir(directory, { recursive: true })
      for (const [name = '', content = ''] of contents) {
        const path = join(directory, name)
        await mkdir(dirname(path), { recursive: true })
        await writeFile(path, content)
      }
    } catch (error) {
      throw new CommandError(`cannot write to ${directory}: ${errorText(error)}`, { cause: error })
    }
    context.console.write(`Exported version ${version} to ${directory}.\n`)
    return 0
  },
}

export const importRepository: Command = {
  usage: 'DIRECTORY',
  short: "Make an exported repository the swarm's, without needing a key",
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'force', short: 'f', kind: 'boolean', help: 'Discard what only a removed key signed' },
  ],
  async run(context, args) {
    const [directory = ''] = args.positionals
    const current = await fetchFiles(context)
    const next = await readExport(directory)
    // The two chains may start at different versions, and the swarm keeps its own start.
    const roots = extendRoots(current?.roots ?? [], next.files.roots)
    if (current !== undefined && !args.flag('force'))
      assertNoOrphans(verifyRepository(current), next)
    const body = repositoryJson({ ...next.files, roots })
    await context.client.request('POST /skein/trust', { body })
    context.console.write(`The swarm has version ${next.version}.\n`)
    return 0
  },
}

/** The manager lets a new root discard a removed key's changes, so the user has to confirm that. */
function assertNoOrphans(current: Repository, next: Repository): void {
  if (next.version <= current.version || isSignerTrusted(current, next.root)) return
  const lost = missingChanges(next.catalogue, current.catalogue).map(displayName)
  if (lost.length === 0) return
  throw new CommandError(
    `the export lacks the swarm's changes to ${nameList(lost, 10)}, whose key it removes; to ` +
      'keep them, run skein trust publish, or to discard them, add --force',
  )
}

export const reset: Command = {
  usage: '[OPTIONS]',
  short: "Remove the swarm's trust repository, to start over after losing the root keys",
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'force', short: 'f', kind: 'boolean', help: 'Discard all signatures and revocations' },
  ],
  async run(context, args) {
    const { catalogue } = await fetchRepository(context).catch((error: unknown) => {
      if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      // A reset is also the way to replace metadata that fails verification.
      context.console.writeError(`WARNING: ${error.message}\n`)
      return { catalogue: emptyCatalogue(0) }
    })
    const { entries, revoked } = catalogue
    if (!args.flag('force')) {
      throw new CommandError(
        `this discards the root, ${pluralise(entries.size, 'signature')} and ` +
          `${pluralise(revoked.size, 'revocation')}; to go ahead, add --force`,
      )
    }
    await context.client.request('DELETE /skein/trust')
    context.console.writeError(
      'Removed the trust repository. After skein trust init, repeat those of the following ' +
        'commands that you still trust.\n',
    )
    for (const [digest, { reason }] of revoked) {
      const flag = reason === '' ? '' : ` --reason=${shellWord(reason)}`
      context.console.write(`skein trust revoke${flag} ${digest}\n`)
    }
    for (const [path, { digest }] of entries) {
      if (revoked.has(digest)) continue
      context.console.write(`${signAgain(path, digest)}\n`)
    }
    return 0
  },
}

/** A release or a bundle is signed from its files, so its line is only a comment. */
function signAgain(path: string, digest: string): string {
  const reference = `${displayName(path)}@${digest}`
  if (!isListedPath(path)) return `skein trust sign ${shellWord(reference)}`
  const command = path.startsWith('releases/') ? 'trust sign --release PATH' : 'bundle create'
  return `# ${reference}: skein ${command}`
}
