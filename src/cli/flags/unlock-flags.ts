/** The flags of `skein daemon` that let a locked manager start without an operator. */
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import { invalidFlag, type Flag } from '../parser/command.ts'
import { parseBoolean } from './daemon-values.ts'
import { missingFlag, type ReadOption } from './port-flags.ts'

type TpmOptions = NonNullable<DaemonOptions['unlockTpm']>

/** The kernel's resource manager, which lets several programs share the TPM. */
const DEVICE_DEFAULT = '/dev/tpmrm0'
const PCR_BANKS = ['sha1', 'sha256', 'sha384', 'sha512', 'sm3_256']
const PCR_INDEX_MAX = 23
/** tpm2-tools cannot build a policy from more PCRs. */
const PCRS_MAX = 8

export const UNLOCK_FLAGS: readonly Flag[] = [
  {
    name: 'unlock-key-file',
    kind: 'string',
    value: 'path',
    help:
      'Unlock this manager with the key in this file, for example on a USB drive; ' +
      'the daemon waits for the file if it does not exist',
  },
  {
    name: 'unlock-tpm',
    kind: 'boolean',
    help:
      "Seal the autolock key to this machine's TPM, so that this manager unlocks itself, but a " +
      'copy of its disk does not (requires tpm2-tools)',
  },
  {
    name: 'unlock-tpm-pcrs',
    kind: 'string',
    value: '[bank:]list',
    help: 'Unlock only while these PCRs are unchanged, such as 7 or sha256:0,2,7 (default none)',
  },
  {
    name: 'unlock-tpm-device',
    kind: 'string',
    value: 'device',
    help: `Path or TCTI of the TPM (default $TPM2TOOLS_TCTI, or else ${DEVICE_DEFAULT})`,
  },
]

/**
 * Returns undefined if the TPM is not to be used. `toolsTcti` is the value of `TPM2TOOLS_TCTI`.
 * @throws CommandError
 */
export function parseUnlockTpm(option: ReadOption, toolsTcti = ''): TpmOptions | undefined {
  const text = option('unlock-tpm')
  if (text === undefined) {
    const unused = ['unlock-tpm-pcrs', 'unlock-tpm-device'].find((name) => option(name))
    if (unused !== undefined) throw missingFlag(unused, '--unlock-tpm')
  }
  if (!parseBoolean('unlock-tpm', text)) return undefined
  const pcrs = option('unlock-tpm-pcrs')
  const device = option('unlock-tpm-device')
  return {
    tcti: device === undefined ? toolsTcti.trim() || parseDevice() : parseDevice(device),
    pcrs: pcrs === undefined ? undefined : parsePcrs(pcrs),
  }
}

function parseDevice(text = DEVICE_DEFAULT): string {
  const device = text.trim()
  if (device.startsWith('/')) return `device:${device}`
  if (/^[a-z][\w.-]*(?::|$)/.test(device)) return device
  const rule = `must be a path such as ${DEVICE_DEFAULT}, or a TCTI such as tabrmd`
  throw invalidFlag('unlock-tpm-device', text, rule)
}

/** Parses `7`, `sha256:0,7`, or `0+7` as systemd writes it. */
function parsePcrs(text: string): TpmOptions['pcrs'] {
  const invalid = (rule: string) => invalidFlag('unlock-tpm-pcrs', text, rule)
  const normalised = text.trim().toLowerCase()
  if (normalised === 'none') return undefined
  const [, bank = 'sha256', list] = /^(?:(\w+)\s*:\s*)?(\d+(?:[\s,+]+\d+)*)$/.exec(normalised) ?? []
  if (list === undefined) throw invalid('must be PCR numbers of one bank, such as 7 or sha256:0,7')
  if (!PCR_BANKS.includes(bank)) throw invalid(`the bank must be one of ${PCR_BANKS.join(', ')}`)
  const indexes = [...new Set(list.split(/\D+/).map(Number))].toSorted((a, b) => a - b)
  if (indexes.some((index) => index > PCR_INDEX_MAX))
    throw invalid(`PCRs are numbered from 0 to ${PCR_INDEX_MAX}`)
  if (indexes.length > PCRS_MAX) throw invalid(`at most ${PCRS_MAX} PCRs can be selected`)
  return { bank, indexes }
}
