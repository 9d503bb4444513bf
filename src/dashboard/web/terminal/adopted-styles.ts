/** Adds CSS at run time. The content security policy allows this, but not `<style>` elements. */

export interface AdoptedStyles {
  readonly replace: (rules: string) => void
  readonly remove: () => void
}

export function adoptStyles(rules: string): AdoptedStyles {
  const sheet = new CSSStyleSheet()
  sheet.replaceSync(rules)
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet]
  return {
    replace: (next) => sheet.replaceSync(next),
    remove() {
      document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet)
    },
  }
}
