/** Keeps the text fields of a dialog. */
import { useState } from 'preact/hooks'

/** Returns the values, and a function that returns the properties of the `input` or `select` for one of them. */
export function useForm<Name extends string>(initial: Readonly<Record<Name, string>>) {
  const [values, setValues] = useState(initial)
  const bind = (name: Name) => ({
    value: values[name],
    autocomplete: 'off',
    spellcheck: false,
    onInput: ({ currentTarget: { value } }: { readonly currentTarget: { readonly value: string } }) =>
      setValues((old) => ({ ...old, [name]: value })),
  })
  return [values, bind] as const
}

/** Splits `a, b c` into its words. */
export const parseWords = (text: string): readonly string[] => text.split(/[\s,]+/).filter((word) => word !== '')

/** Returns the flag before each value that is not empty. */
export const toFlags = (flag: string, ...values: readonly string[]): readonly string[] =>
  values.flatMap((value) => (value === '' ? [] : [flag, value]))
