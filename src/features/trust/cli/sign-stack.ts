/** Signs the images of a stack for `skein deploy --sign`. */
import type { CliFeature } from '../../../cli/feature.ts'
import { CommandError } from '../../../cli/parser/command.ts'
import { Publisher, fetchRepository } from '../../../cli/signing/publisher.ts'
import { taggedImage } from '../../../compose/specs/container-spec.ts'
import { parseReference } from '../../../image/oci/reference.ts'
import { displayName } from '../../../trust/tuf/image-paths.ts'
import { publishSignatures, resolveDigest, tagPath } from './sign.ts'

export const prepareSigning: NonNullable<CliFeature['prepareSigning']> = async (
  context,
  args,
  { stack, builds },
) => {
  const publisher = new Publisher(context, args)
  const names = Object.values(stack.services).flatMap(({ image }) =>
    image ? taggedImage(image) : [],
  )
  const images = [...new Set(names)].map((image) => ({ image, path: tagPath(image) }))
  // A missing repository or root is reported before the builds.
  await publisher.preview(await fetchRepository(context))

  return async () => {
    const digests = new Map<string, string>()
    for (const { image, path } of images) {
      const digest =
        builds?.digestOf(image) ??
        parseReference(image).digest ??
        (await resolveDigest(context, image))
      if ((digests.get(path) ?? digest) !== digest) {
        throw new CommandError(`${displayName(path)} is used with two different digests`)
      }
      digests.set(path, digest)
    }
    const { entries } = (await fetchRepository(context)).catalogue
    const unsigned = [...digests].filter(([path, digest]) => entries.get(path)?.digest !== digest)
    if (unsigned.length === 0) return
    await publishSignatures(context, publisher, new Map(unsigned))
    for (const [path, digest] of unsigned)
      context.console.write(`Signed ${displayName(path)}@${digest}\n`)
  }
}
