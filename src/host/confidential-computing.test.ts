import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { confidentialLabels } from './confidential-computing.ts'

const SNP = 'module/kvm_amd/parameters/sev_snp'
const TDX = 'module/kvm_intel/parameters/tdx'

async function labelsOf(files: Readonly<Record<string, string>>): Promise<object> {
  const sysfs = await mkdtemp(join(tmpdir(), 'skein-sysfs-'))
  try {
    for (const [path, value] of Object.entries(files)) {
      await mkdir(dirname(join(sysfs, path)), { recursive: true })
      await writeFile(join(sysfs, path), `${value}\n`)
    }
    return confidentialLabels(sysfs)
  } finally {
    await rm(sysfs, { recursive: true })
  }
}

test('a node reports SEV-SNP and TDX only if KVM has enabled them', async (t) => {
  t.deepEqual(await labelsOf({ [SNP]: 'Y' }), { 'skein.sev-snp': 'true' })
  t.deepEqual(await labelsOf({ [TDX]: 'Y' }), { 'skein.tdx': 'true' })
  t.deepEqual(await labelsOf({ [SNP]: '1', [TDX]: '0' }), { 'skein.sev-snp': 'true' })
  t.deepEqual(await labelsOf({ [SNP]: 'N', 'module/kvm_amd/parameters/sev_es': 'Y' }), {})
  t.deepEqual(
    await labelsOf({ 'class/misc/sev/dev': '10:124', 'class/misc/kvm/dev': '10:232' }),
    {},
  )
})
