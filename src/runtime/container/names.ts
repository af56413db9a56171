/** Generates names for containers that are created without one. */
import type { Random } from '../../shared/base/random.ts'

const ADJECTIVES =
  `able agile airy alert amber ample apt ardent astute balmy bold brave breezy bright brisk calm candid chipper civil clear clever
  cordial cosy crisp curious daring dapper deft earnest easy elated fair fancy fearless fleet fluent fond frank free fresh gentle gifted
  glad golden graceful grand hale handy happy hardy hearty honest humble jolly jovial keen kind lively loyal lucid lucky mellow merry
  mighty mild modest neat nimble noble patient placid plucky polite proud quick quiet rapid ready robust rosy serene sharp shiny
  sincere smart snug sober spry steady sturdy sunny swift tender thrifty tidy tranquil trusty upbeat valiant vivid warm wary wise witty
  worthy zesty`.split(/\s+/)

const SURNAMES =
  `abel agnesi alfven ampere apgar arrhenius avogadro babbage bardeen bayes becquerel bernoulli bohr boole bose boyle brahe
  braille cantor carver cassini cauchy celsius cerf chandrasekhar clausius cori coulomb curie cuvier dalton darwin diophantus dirac
  doppler dresselhaus edison ehrlich einstein elion erdos euclid euler faraday fermat fermi feynman fibonacci fourier franklin fresnel
  galileo galois gauss germain gibbs goedel goodall hamilton harvey heaviside herschel hertz higgs hilbert hodgkin hooke hopper hubble
  humboldt huygens hypatia joule jung kelvin kepler khorana kirchhoff knuth kovalevskaya lagrange lamarr landau laplace leavitt leibniz
  linnaeus lorentz lovelace lyell maxwell mayer mcclintock meitner mendel mendeleev mirzakhani moebius morse napier newton nobel noether
  ohm oort pascal pasteur pauli payne penrose perkin planck poincare poisson ptolemy pythagoras raman ramanujan rayleigh riemann ritchie
  roentgen rubin rutherford sagan salk schrodinger shannon somerville stokes swartz tesla thales torvalds turing volta wallace watt
  weber wiles wing wright wu yalow yukawa zeeman`.split(/\s+/)

/** Returns a name such as `brisk_lovelace`. From the second attempt on, a random number follows it. */
export function generateName(random: Random, attempt: number): string {
  const pick = (words: readonly string[]): string => words[random.below(words.length)] ?? 'plain'
  const suffix = attempt === 0 ? '' : String(random.below(10 ** Math.min(attempt, 6)))
  return `${pick(ADJECTIVES)}_${pick(SURNAMES)}${suffix}`
}
