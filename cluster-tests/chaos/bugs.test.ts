import { readFileSync } from 'node:fs'
import test from 'ava'
import { BUGS } from './bugs.ts'

test('every bug can still be built into the sources', (t) => {
  for (const { edit } of Object.values(BUGS)) t.regex(readFileSync(edit.path, 'utf8'), edit.find)
})
