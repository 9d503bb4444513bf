/** Formats sizes as Docker does. */

/** Formats a size in decimal units with three significant digits: `1.98MB`. */
export function sizeText(bytes: number): string {
  return formatWithUnit(bytes, {
    base: 1000,
    digits: 3,
    units: ['B', 'kB', 'MB', 'GB', 'TB', 'PB'],
  })
}

/** Formats a size in binary units with four significant digits: `23.54GiB`. */
export function memoryText(bytes: number): string {
  return formatWithUnit(bytes, {
    base: 1024,
    digits: 4,
    units: ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'],
  })
}

function formatWithUnit(
  amount: number,
  scale: { readonly base: number; readonly digits: number; readonly units: readonly string[] },
): string {
  let value = amount
  let step = 0
  while (value >= scale.base && step < scale.units.length - 1) {
    value /= scale.base
    step++
  }
  return `${Number(value.toPrecision(scale.digits))}${scale.units[step] ?? ''}`
}
