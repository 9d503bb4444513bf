/** Extracts the commands and files from a guide, or from another page with steps. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'

/** The nodes, as the guides name them. */
export const NODES: readonly string[] = ['node1', 'node2', 'node3']
export const LAPTOP = 'laptop'
/** A machine without a network, which is not one of the nodes. */
export const SITE = 'site'

/** The README's commands are written like those of a guide. */
export const README = 'README.md'

/** The page that forms the swarm of the other guides. */
export const INSTALL = 'start/install.md'

/** One step that the reader performs. */
export type Step =
  | { readonly type: 'command'; readonly machine: string; readonly line: string }
  | ({ readonly type: 'file' } & GuideFile)

/** A file that the reader saves on the laptop. */
export interface GuideFile {
  readonly name: string
  readonly content: string
}

export function saveFile(folder: string, { name, content }: GuideFile): void {
  const path = join(folder, name)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, content)
}

/** A bare file name is in `docs/guides/`, and a name with a folder is relative to `docs/`. */
function pagePath(name: string): string {
  if (name === README) return join(ROOT, name)
  return join(ROOT, name.includes('/') ? 'docs' : 'docs/guides', name)
}

/**
 * Returns the steps of a guide, or of one of its sections, in order. A code block is a file
 * (`title="NAME"`), sample output (`text`), or commands (`sh`), one per line, below a comment that
 * names the machines. Any other block is an error, so that no command goes untested.
 */
export function readGuide(name: string, heading?: string): Step[] {
  const guide = readFileSync(pagePath(name), 'utf8')
  const sections = guide.split(/^## /m)
  const markdown = heading === undefined ? guide : sections.find((text) => text.startsWith(heading))
  if (markdown === undefined) throw new Error(`${name}: no section "${heading}"`)
  const blocks = [...markdown.matchAll(/^ *```(.*)\n([^]*?)^ *```$/gm)]
  return blocks.flatMap(([, info = '', content = '']): Step[] => {
    const title = / title="(.+)"$/.exec(info)?.[1]
    if (title !== undefined) return [{ type: 'file', name: title, content }]
    if (info === 'text') return []
    if (info !== 'sh') throw new Error(`${name}: unknown kind of code block "${info}"`)
    const [comment = '', ...lines] = content.trimEnd().split('\n')
    return parseMachines(comment).flatMap((machine) =>
      lines.map((line): Step => ({ type: 'command', machine, line })),
    )
  })
}

function parseMachines(comment: string): readonly string[] {
  if (/^# On your laptop\b/.test(comment)) return [LAPTOP]
  if (comment === '# At the site') return [SITE]
  if (/^# On every node\b/.test(comment)) return NODES
  const machines = comment
    .replace(/^# On /, '')
    .replace(/, with .*/, '')
    .split(/, | and /)
  if (machines.every((machine) => NODES.includes(machine))) return machines
  throw new Error(`a command block must start with the machines that run it, not "${comment}"`)
}
