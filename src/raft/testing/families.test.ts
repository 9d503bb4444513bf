import { existsSync, readFileSync } from 'node:fs'
import test from 'ava'
import { BUG_FAMILIES, type BugFamily } from './sim/mutants/bug-families.ts'
import { identifiersIn, renameIdentifiers } from './sim/mutants/code-location.ts'
import { applyPatch } from './sim/mutants/mutation-loader.ts'
import { familiesPage, getMutant, ALL_MUTANTS, MUTATION_CASES } from './families.ts'

const read = (file: string): string => readFileSync(new URL(`../${file}`, import.meta.url), 'utf8')

test('every bug family has a mutant and a test that detects it', (t) => {
  const covered = new Set(MUTATION_CASES.map((detection) => getMutant(detection).family))
  for (const family of Object.keys(BUG_FAMILIES)) t.true(covered.has(family as BugFamily), family)
})

test('every mutant matches exactly one location and has a unique name', (t) => {
  for (const { name, patches } of ALL_MUTANTS) {
    for (const patch of patches) {
      const source = read(patch.file)
      t.not(applyPatch(source, patch), source, name)
    }
  }
  t.is(new Set(ALL_MUTANTS.map(({ name }) => name)).size, ALL_MUTANTS.length)
})

test('a mutant still applies when any identifier in its match is renamed', (t) => {
  for (const { name, patches } of ALL_MUTANTS) {
    for (const patch of patches) {
      const source = read(patch.file)
      const patched = applyPatch(source, patch)
      for (const changed of new Set(identifiersIn(patch.find))) {
        const rename = (each: string): string => (each === changed ? `${each}Renamed` : each)
        const found = applyPatch(renameIdentifiers(source, rename), patch)
        t.is(
          renameIdentifiers(found, rename),
          renameIdentifiers(patched, rename),
          `${name}: ${changed}`,
        )
      }
    }
  }
})

test('a replacement uses only identifiers that its pattern contains', (t) => {
  const builtIn = [globalThis, Math, Array.prototype, Map.prototype, Promise.prototype]
  const allowed = new Set(['CODE', ...builtIn.flatMap((each) => Object.getOwnPropertyNames(each))])
  for (const { name, patches } of ALL_MUTANTS) {
    for (const { file, find, replace } of patches) {
      const others = new Set(identifiersIn(read(file))).difference(new Set(identifiersIn(find)))
      const used = identifiersIn(replace).filter((each) => others.has(each) && !allowed.has(each))
      t.deepEqual(used, [], `${name}: pass it to CODE, or extend the pattern`)
    }
  }
})

test('every test that is listed for a mutant exists', (t) => {
  const etcdScriptsTitle = "etcd's 383 cases in testdata pass byte for byte"
  for (const { file, title } of MUTATION_CASES) {
    const scriptName = title.replace(/^additional script: /, '').replaceAll(' ', '_')
    const isKnownTitle = read(file).includes(title) || title === etcdScriptsTitle
    t.true(
      isKnownTitle || existsSync(new URL(`testdata-own/${scriptName}.txt`, import.meta.url)),
      title,
    )
  }
})

test('the generated documentation page is up to date', (t) => {
  const page = new URL('../../../docs/internals/raft-bug-families.md', import.meta.url)
  t.is(readFileSync(page, 'utf8'), familiesPage(), 'node scripts/raft-families.ts --write')
})
