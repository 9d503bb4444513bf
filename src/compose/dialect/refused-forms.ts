/** Finds the rare forms that Compose reads in a way that their authors hardly intend. */
import { hasPath, type Source, type Tree } from '../document.ts'
import type { Path } from '../errors.ts'

const REASONS = {
  reset: 'Compose ignores !reset inside !override; remove this key',
  host: 'a tag cannot apply to one host; put !override on the whole of "extra_hosts"',
  name:
    'a name that starts with "x-" marks an extension, but Compose runs it as a service; ' +
    'rename it, or move it to the top level',
  value: 'Compose gives this unquoted value a special meaning; put it in quotes',
}

export function findRefusedForms({ tree, cleared }: Source): (readonly [Path, string])[] {
  const services = tree.entries.get('services')
  if (services?.kind !== 'mapping') return []
  const tagged = new Set(cleared.map((path) => path.join('\n')))
  const isNested = (path: Path): boolean =>
    path.some((_, length) => length > 0 && tagged.has(path.slice(0, length).join('\n')))
  const extensions = [...services.entries.keys()]
    .filter((name) => name.startsWith('x-'))
    .filter((name) => ['image', 'build', 'extends'].some((key) => hasPath(services, [name, key])))
  return [
    ...refuse(
      'reset',
      cleared.filter((path) => isNested(path) && !hasPath(tree, path)),
    ),
    ...refuse(
      'host',
      cleared.filter((path) => path[2] === 'extra_hosts' && path.length > 3),
    ),
    ...refuse(
      'name',
      extensions.map((name) => ['services', name]),
    ),
    ...refuse('value', findAmbiguous(services, ['services'])),
  ]
}

function refuse(kind: keyof typeof REASONS, paths: readonly Path[]): [Path, string][] {
  return paths.map((path) => [path, REASONS[kind]])
}

function findAmbiguous(tree: Tree, path: Path): Path[] {
  if (tree.kind === 'leaf') return tree.isAmbiguous ? [path] : []
  const children = tree.kind === 'list' ? tree.items.entries() : tree.entries
  return [...children].flatMap(([key, child]) =>
    String(key).startsWith('x-') ? [] : findAmbiguous(child, [...path, key]),
  )
}
