/** Decides whether a process runs as root. It follows `runtime/shared/user.ts`. */
import { Directory, readTextInRoot } from '../../host/files/rooted-files.ts'
import { parsePasswd } from '../../formats/user-database.ts'
import type { Trait } from './traits.ts'

export interface UserSetting {
  readonly field: string
  /** `USER[:GROUP]`, or empty if the image's user applies. */
  readonly user: string | undefined
  /** Undefined if the image is not known yet. */
  readonly imageUser?: string | undefined
}

const ADVICE = 'set another user, such as --user 1000'

/** Returns the traits that are certain without the image's files. */
export function userTraits(setting: UserSetting): Trait[] {
  const name = nameOf(setting)
  if (name === undefined || !/^(?:0*|root)$/.test(name)) return []
  const origin = setting.user ? '' : ", the image's default user,"
  return [rootTrait(setting, `running as root${origin}`)]
}

/** Also looks up a user's name in `layers`, the directories of an image, lowest first. */
export async function resolvedUserTraits(
  setting: UserSetting,
  layers: readonly string[],
): Promise<Trait[]> {
  const name = nameOf(setting) ?? ''
  if (/^(?:\d*|root)$/.test(name)) return userTraits(setting)
  const uid = parsePasswd(await readPasswd(layers)).find((entry) => entry.name === name)?.uid
  if (uid === 0) return [rootTrait(setting, `running as "${name}", whose user ID is 0,`)]
  if (uid !== undefined) return []
  return [rootTrait(setting, `running as "${name}", who is not in a regular /etc/passwd file,`)]
}

function nameOf({ user, imageUser }: UserSetting): string | undefined {
  return (user || imageUser)?.split(':', 1)[0]
}

function rootTrait({ field }: UserSetting, subject: string): Trait {
  return { type: 'root-user', field, subject, advice: ADVICE }
}

/** A link counts as an empty file, because its target may be in any layer. */
async function readPasswd(layers: readonly string[]): Promise<string> {
  for (const layer of layers.toReversed()) {
    await using root = await Directory.openRoot(layer)
    if ((await root.entry('etc')).stats === undefined) continue
    await using etc = await root.open('etc')
    if (etc === undefined) return ''
    const { stats } = await etc.entry('passwd')
    if (stats !== undefined) return stats.isFile() ? await readTextInRoot(layer, '/etc/passwd') : ''
  }
  return ''
}
