/** Checks that the links and source paths in the Markdown files point to something that exists. */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'

const PAGES = globSync(['*.md', '{bench,cluster-tests,docs,examples,native,scripts,src}/**/*.md'], {
  exclude: ['**/node_modules'],
})

const CODE_BLOCK = /^ *```.*?^ *```/gms
const CODE_SPAN = /`[^`\n]*`/g
const LINK_TARGET = /\]\(([^)\s]+)\)/g
const ABSOLUTE_URL = /^[a-z]+:/
/** A path from the repository's root. A match stops at a wildcard, leaving the folder before it. */
const SOURCE_PATH = /(?<![\w./-])(?:src|cluster-tests|native|scripts|bench)\/[\w./-]*[\w/]/g

/** The anchors that GitHub generates for the headings of a page. */
function headingAnchors(markdown: string): ReadonlySet<string> {
  const anchors = new Set<string>()
  for (const [, heading = ''] of markdown.replace(CODE_BLOCK, '').matchAll(/^#+ (.+)$/gm)) {
    const slug = heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-')
    let anchor = slug
    for (let count = 1; anchors.has(anchor); count++) anchor = `${slug}-${count}`
    anchors.add(anchor)
  }
  return anchors
}

function linkResolves(page: string, target: string): boolean {
  const [file = '', anchor] = target.split('#')
  const path = file === '' ? page : join(dirname(page), file)
  if (!existsSync(path)) return false
  return anchor === undefined || headingAnchors(readFileSync(path, 'utf8')).has(anchor)
}

function brokenLinks(page: string, markdown: string): readonly string[] {
  const prose = markdown.replace(CODE_BLOCK, '').replace(CODE_SPAN, '')
  return [...prose.matchAll(LINK_TARGET)]
    .map(([, target = '']) => target)
    .filter((target) => !ABSOLUTE_URL.test(target) && !linkResolves(page, target))
}

function missingPaths(markdown: string): readonly string[] {
  return (markdown.match(SOURCE_PATH) ?? []).filter((path) => !existsSync(path))
}

function findInPages(find: (page: string, markdown: string) => readonly string[]): string[] {
  return PAGES.flatMap((page) =>
    find(page, readFileSync(page, 'utf8')).map((found) => `${page}: ${found}`),
  )
}

test('every relative link and anchor in the Markdown files resolves', (t) => {
  t.true(PAGES.includes('docs/internals/architecture.md'))
  t.deepEqual(findInPages(brokenLinks), [])
})

test('every source path in the Markdown files exists', (t) => {
  t.deepEqual(
    findInPages((_page, markdown) => missingPaths(markdown)),
    [],
  )
})

test('the architecture page lists every folder of src/', (t) => {
  const page = readFileSync('docs/internals/architecture.md', 'utf8')
  const folders = globSync('src/*', { withFileTypes: true }).filter((entry) => entry.isDirectory())
  t.deepEqual(
    page.match(/(?<=^\| `src\/)[\w-]+(?=\/`)/gm)?.toSorted(),
    folders.map(({ name }) => name).toSorted(),
  )
})

test('the index links to every guide and reference page', (t) => {
  const index = readFileSync('docs/README.md', 'utf8')
  const pages = globSync('{guides,reference}/*.md', { cwd: 'docs' })
  t.deepEqual(
    pages.filter((page) => !index.includes(`](${page})`)),
    [],
  )
})

test('the checks detect a missing page, anchor or source file', (t) => {
  const links = '[a](nowhere.md) [b](#nowhere) [c](#contributing) [d](https://example.org/x.md)'
  t.deepEqual(brokenLinks('CONTRIBUTING.md', links), ['nowhere.md', '#nowhere'])
  t.deepEqual(missingPaths('See `src/nowhere.ts` and src/raft/.'), ['src/nowhere.ts'])
})
