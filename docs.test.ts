/** Checks the manual's size and structure, and that links and source paths lead somewhere. */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'

const PAGES = globSync(['*.md', '{bench,cluster-tests,docs,examples,native,scripts,src}/**/*.md'], {
  exclude: ['**/node_modules'],
})

const USER_PAGES = '{start,concepts,guides,reference}/*.md'

/** The most handwritten words that each part of docs/ may have. To add some, cut others. */
const WORD_BUDGETS = {
  'README.md': 500,
  start: 5_000,
  concepts: 8_000,
  guides: 17_000,
  reference: 48_000,
  internals: 24_000,
}

/** These explain upgrades, so they have to name releases. */
const PAGES_WITH_RELEASES = ['guides/upgrading.md', 'reference/older-releases.md']
const RELEASE_OR_FORMAT = /(?<![\w.-])0\.[1-9]\.0(?![\w-]|\.\d)|\b[Ff]ormat \d\b/g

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

function handwrittenPages(pattern: string): (readonly [page: string, markdown: string])[] {
  return globSync(pattern, { cwd: 'docs' })
    .map((page) => [page, readFileSync(join('docs', page), 'utf8')] as const)
    .filter(([, markdown]) => !/^# .+\n\n<!-- Generated /.test(markdown))
}

test('each part of the manual stays within its word budget', (t) => {
  const parts = Map.groupBy(handwrittenPages('**/*.md'), ([page]) => page.split('/')[0])
  t.deepEqual(new Set(parts.keys()), new Set(Object.keys(WORD_BUDGETS)))
  for (const [part, budget] of Object.entries(WORD_BUDGETS)) {
    const words = parts.get(part)?.flatMap(([, markdown]) => markdown.match(/\S+/g) ?? []) ?? []
    t.true(words.length <= budget, `docs/${part} has ${words.length} words, and may have ${budget}`)
  }
})

test('only the pages on upgrading name a release or a format', (t) => {
  const mentions = handwrittenPages(USER_PAGES)
    .filter(([, markdown]) => markdown.replace(CODE_BLOCK, '').match(RELEASE_OR_FORMAT) !== null)
    .map(([page]) => page)
  t.deepEqual(mentions.toSorted(), PAGES_WITH_RELEASES)
})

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

test('the index links to every page for users', (t) => {
  const index = readFileSync('docs/README.md', 'utf8')
  const pages = globSync(USER_PAGES, { cwd: 'docs' })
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
