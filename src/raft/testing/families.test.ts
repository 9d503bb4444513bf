import { existsSync, readFileSync } from 'node:fs'
import test from 'ava'
import { BUG_FAMILIES, type BugFamily } from '../sim/mutants/bug-families.ts'
import { identifiersIn, renameIdentifiers } from '../sim/mutants/code-location.ts'
import { applyPatch } from '../sim/mutants/mutation-loader.ts'
import { familiesPage, mistakeOf, MISTAKES, PROOFS } from './families.ts'

const read = (file: string): string => readFileSync(new URL(`../${file}`, import.meta.url), 'utf8')

test('every bug family has a mistake and a test that notices it', (t) => {
  const covered = new Set(PROOFS.map((proof) => mistakeOf(proof).family))
  for (const family of Object.keys(BUG_FAMILIES)) t.true(covered.has(family as BugFamily), family)
})

test('every mistake has its one place and a name of its own', (t) => {
  for (const { name, patches } of MISTAKES) {
    for (const patch of patches) {
      const source = read(patch.file)
      t.not(applyPatch(source, patch), source, name)
    }
  }
  t.is(new Set(MISTAKES.map(({ name }) => name)).size, MISTAKES.length)
})

test('a mistake keeps its place when anything there is renamed', (t) => {
  for (const { name, patches } of MISTAKES) {
    for (const patch of patches) {
      const source = read(patch.file)
      const planted = applyPatch(source, patch)
      for (const changed of new Set(identifiersIn(patch.find))) {
        const rename = (each: string): string => (each === changed ? `${each}Renamed` : each)
        const found = applyPatch(renameIdentifiers(source, rename), patch)
        t.is(
          renameIdentifiers(found, rename),
          renameIdentifiers(planted, rename),
          `${name}: ${changed}`,
        )
      }
    }
  }
})

test('what a mistake puts in a place names nothing but what the place names', (t) => {
  const builtIn = [globalThis, Math, Array.prototype, Map.prototype, Promise.prototype]
  const known = new Set(['CODE', ...builtIn.flatMap((each) => Object.getOwnPropertyNames(each))])
  for (const { name, patches } of MISTAKES) {
    for (const { file, find, replace } of patches) {
      const others = new Set(identifiersIn(read(file))).difference(new Set(identifiersIn(find)))
      const used = identifiersIn(replace).filter((each) => others.has(each) && !known.has(each))
      t.deepEqual(used, [], `${name}: pass it to CODE, or find more of the place`)
    }
  }
})

test('every test that notices a mistake exists', (t) => {
  const scripts = "etcd's 383 cases in testdata pass byte for byte"
  for (const { file, title } of PROOFS) {
    const own = title.replace(/^additional script: /, '').replaceAll(' ', '_')
    const named = read(file).includes(title) || title === scripts
    t.true(named || existsSync(new URL(`testdata-own/${own}.txt`, import.meta.url)), title)
  }
})

test('the documented page is that of the tests', (t) => {
  const page = new URL('../../../docs/internals/raft-bug-families.md', import.meta.url)
  t.is(readFileSync(page, 'utf8'), familiesPage(), 'node scripts/raft-families.ts --write')
})
