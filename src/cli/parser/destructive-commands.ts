/**
 * Recognises commands that remove, stop or overwrite something. Their errors never suggest another
 * name: a similar name belongs to a different object, which the user may then destroy by reflex.
 */
import type { Arguments } from './arguments.ts'

const DESTRUCTIVE_VERBS: ReadonlySet<string> = new Set(
  'accept-volumes demote down hold kill leave prune remove restore revoke rm rmi rollback rotate stop take-over'.split(
    ' ',
  ),
)

/** Whether a command of this name is destructive whatever its arguments are. */
export function isDestructiveVerb(verb: string): boolean {
  return DESTRUCTIVE_VERBS.has(verb)
}

/** @param path the command as it was typed, such as `skein node rm` */
export function isDestructive(path: string, args: Arguments): boolean {
  switch (path) {
    case 'skein node update':
      return args.text('availability') === 'drain' || args.text('role') === 'worker'
    case 'skein service run':
      return args.flag('replace')
    case 'skein service scale':
      return args.positionals.some((target) => /=0+$/.test(target))
    case 'skein service update':
      return args.flag('rollback') || args.number('replicas', 'uint') === 0
    case 'skein deploy':
    case 'skein stack deploy':
    case 'skein stack up':
      return args.flag('prune')
    case 'skein volume copy':
    case 'skein volume cp':
      return args.flag('overwrite')
    default:
      return isDestructiveVerb(path.split(' ').at(-1) ?? '')
  }
}
