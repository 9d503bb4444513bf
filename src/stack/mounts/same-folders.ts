/** Gives one spelling to the paths that lead to the same data, so that they share a volume. */
import { join } from 'node:path'
import { hasVolume, localPathBelow, toLabel, wasSent, withParents } from './local-sources.ts'
import type { LocalBind, Source } from './local-sources.ts'
import type { StackDraft } from './stack-draft.ts'

/** A spelling that already has a volume always wins, and a mount's own comes first. */
export function unifyPaths(draft: StackDraft, binds: readonly LocalBind[]): LocalBind[] {
  const { access, directory } = draft.loaded
  const real = ({ path }: Source): string => access.resolveLinks?.(path) ?? path
  const respell = (bind: LocalBind, base: Source): Source[] => {
    const resolved = localPathBelow(real(bind), real(base))
    if (resolved === undefined || (resolved !== '' && !bind.mayBeData)) return []
    const rest = localPathBelow(bind.path, base.path) ?? resolved
    const label = toLabel(`${base.label}/${rest}`)
    return [{ path: join(base.path, rest), label, isFile: bind.isFile }]
  }
  const project = { path: directory, label: '.', isFile: false }
  const direct = (bind: LocalBind): Source[] => {
    const rest = localPathBelow(real(bind), real(project))
    return rest === undefined ? [] : respell({ ...bind, path: join(directory, rest) }, project)
  }
  const isDirect = (bind: LocalBind): number => Number(direct(bind)[0]?.label === bind.label)
  // The order in the file must not matter: outer folders come first, and then paths without links.
  const bases = binds
    .filter(({ mount, mayBeData }) => mayBeData && mount.read_only !== true)
    .toSorted((a, b) => (a.label < b.label ? -1 : 1))
    .toSorted((a, b) => real(a).length - real(b).length || isDirect(b) - isDirect(a))
  return binds.map((bind) => {
    const spellings = bases.flatMap((base) => respell(bind, base))
    const stored = [bind, ...spellings, ...direct(bind)].find((source) =>
      withParents(source).some((parent) => hasVolume(draft, parent)),
    )
    if (spellings.length === 0 || (stored !== undefined && wasSent(draft, bind))) return bind
    const { path, label } = stored ?? spellings[0] ?? bind
    return { ...bind, path, label }
  })
}
