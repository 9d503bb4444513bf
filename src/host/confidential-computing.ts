/**
 * Detects whether this machine can host confidential virtual machines. KVM clears these module
 * parameters when it loads unless the processor, the firmware and the kernel all support the
 * feature, whereas a CPU flag or a device file exists without that. Source: Linux
 * `arch/x86/kvm/svm/sev.c` (`sev_hardware_setup`), `arch/x86/kvm/vmx/tdx.c` (`tdx_bringup`).
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { catching, ignoreErrno } from '../base/errors.ts'

const PARAMETERS = {
  'skein.sev-snp': 'module/kvm_amd/parameters/sev_snp',
  'skein.tdx': 'module/kvm_intel/parameters/tdx',
} as const

/** Returns an engine label with the value `true` for each supported technology. */
export function confidentialLabels(sysfs = '/sys'): Record<string, string> {
  const supported = Object.entries(PARAMETERS).filter(([, path]) => isEnabled(join(sysfs, path)))
  return Object.fromEntries(supported.map(([label]) => [label, 'true']))
}

function isEnabled(parameter: string): boolean {
  // Boolean parameters read `Y`, and integer ones `1`.
  const read = (): string => readFileSync(parameter, 'latin1').trim()
  return ['Y', '1'].includes(catching(read, ignoreErrno('ENOENT', 'EACCES', 'EPERM')) ?? '')
}
