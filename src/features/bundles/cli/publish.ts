/** `skein bundle publish` */
import { join } from 'node:path'
import { at } from '../../../base/assert.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, invalidFlag, usageError, type Command } from '../../../cli/parser/command.ts'
import { EDITIONS_MAX, INDEX_NAME, entriesOf, fileName } from '../channel/channel-index.ts'
import type { ChannelIndex } from '../channel/channel-index.ts'
import { publishBundles, readIndex } from '../channel/publication.ts'
import { bundleName, openBundle, type Bundle } from '../manifest.ts'
import { withProgress } from './progress.ts'

/** A site may still be downloading a version when the next one is published. */
const KEEP_DEFAULT = 3

export const publish: Command = {
  usage: '[OPTIONS] DIRECTORY [BUNDLE...]',
  short: 'Add bundles to a channel, which any web server or USB drive can serve',
  examples: [
    {
      help: 'Publish a full bundle, and a delta for the sites that have the previous version',
      line: 'skein bundle publish /srv/www/canary shop-2.skein shop-2-delta.skein',
    },
    {
      help: 'Promote the newest version of one channel to another',
      line: 'skein bundle publish /srv/www/stable --from /srv/www/canary',
    },
  ],
  needsNoDaemon: true,
  minimum: 1,
  flags: [
    {
      name: 'from',
      kind: 'string',
      value: 'directory',
      help: "Publish this channel's newest version",
    },
    { name: 'keep', kind: 'uint', help: `Number of versions to keep (default ${KEEP_DEFAULT})` },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
  ],
  async run(context, args) {
    const directory = at(args.positionals, 0)
    const keep = args.number('keep', 'uint') ?? KEEP_DEFAULT
    if (keep < 1 || keep > EDITIONS_MAX)
      throw invalidFlag('keep', String(keep), `must be between 1 and ${EDITIONS_MAX}`)
    const { paths, origin } = await sourcesOf(args)
    const opened = await Promise.all(paths.map(openBundle))
    // A shell pattern names every part of a split bundle.
    const bundles = [...new Map(opened.map((bundle) => [bundle.digest, bundle])).values()]
    for (const bundle of bundles) assertNotExpired(bundle, context.now())
    const signal = context.interruption()
    const { index, copied, removed } = await withProgress(
      context,
      { quiet: args.flag('quiet') },
      (onProgress) => publishBundles(directory, bundles, { keep, origin, signal, onProgress }),
    ).catch((error: unknown) => {
      throw signal.aborted ? new CommandError('Interrupted; the channel is unchanged.') : error
    })
    const lines = [
      ...copied.map((bundle) => `Added ${bundleText(bundle)}`),
      ...removed.map(({ version }) => `Removed ${bundleName({ name: index.name, version })}`),
      `${directory} offers ${bundleName({ ...index, ...at(index.editions, 0).full })}.`,
    ]
    context.console.write(`${lines.join('\n')}\n`)
    return 0
  },
}

async function sourcesOf(
  args: Arguments,
): Promise<{ readonly paths: readonly string[]; readonly origin?: ChannelIndex }> {
  const [from, paths] = [args.text('from'), args.positionals.slice(1)]
  if ((from === undefined) === (paths.length === 0))
    throw usageError('after the directory, give either the bundles to publish or --from')
  if (from === undefined) return { paths }
  const origin = await readIndex(from)
  if (origin === undefined)
    throw new CommandError(`${from} is not a channel: it has no ${INDEX_NAME}`)
  const entries = entriesOf(at(origin.editions, 0))
  return { origin, paths: entries.map((entry) => join(from, fileName(origin.name, entry))) }
}

function assertNotExpired({ manifest }: Bundle, nowMs: number): void {
  if (Date.parse(manifest.expiresAt) > nowMs) return
  const problem = `expired at ${manifest.expiresAt}, so sites would refuse it`
  throw new CommandError(`${bundleName(manifest)} ${problem}; create it again`)
}

function bundleText({ manifest, file }: Bundle): string {
  const kind = manifest.base === undefined ? 'full' : `delta since version ${manifest.base.version}`
  return `${bundleName(manifest)} (${kind}, ${sizeText(file.sizeBytes)})`
}
