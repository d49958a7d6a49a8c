/** The completion scripts of the shells. They get all candidates from `ovl __complete`, so they fit every version. */

export const SHELLS = ["bash", "zsh", "fish"] as const
export type Shell = (typeof SHELLS)[number]

/**
 * Bash splits words at `=` and `:` and replaces only the last part. So the script reads the words from the line, and removes
 * the unchanged part from the candidates. Descriptions are added only when bash lists candidates (COMP_TYPE 63), not when it
 * inserts one. Paths are left to readline, which knows their quoting.
 */
const BASH = `# Completion of ovl for bash. Load it with: source <(ovl completion bash)

# Splits a line into the array words, as the command would get them, but runs no substitution.
# Fails if the last word is the file of a redirection.
_ovl_split() {
  local rest=$1 char quote= word= begun= redirected=
  local variable='^\\{?([A-Za-z_][A-Za-z0-9_]*)\\}?' user='^[A-Za-z0-9_.-]*'
  words=()
  while [[ $rest ]]; do
    char=\${rest:0:1} rest=\${rest:1}
    case $quote$char in
      [[:space:]])
        [[ $begun ]] || continue
        [[ $redirected ]] || words+=("$word")
        word= begun= redirected=
        continue ;;
      '<' | '>')
        [[ $rest == '('* ]] && continue
        [[ $word == *[!0-9]* ]] && words+=("$word")
        word= begun= redirected=1
        continue ;;
      "'" | '"' | '\`' | '(') quote=$char ;;
      "''" | '""' | '\`\`' | '()') quote= ;;
      '\\' | '"\\') word+=\${rest:0:1} rest=\${rest:1} ;;
      '$' | '"$') [[ $rest =~ $variable ]] && word+=\${!BASH_REMATCH[1]-} rest=\${rest:\${#BASH_REMATCH}} ;;
      '~')
        if [[ ! $begun && $rest =~ $user ]]; then
          eval "word=~$BASH_REMATCH"
          rest=\${rest:\${#BASH_REMATCH}}
        else
          word+=$char
        fi ;;
      *) word+=$char ;;
    esac
    begun=1
  done
  words+=("$word")
  [[ ! $redirected ]]
}

_ovl() {
  local line=\${COMP_LINE:0:COMP_POINT} answer=(files) words entry word head width=0
  COMPREPLY=()
  _ovl_split "$line" && mapfile -t answer < <("\${words[0]}" __complete "\${words[@]:1}" 2>/dev/null)
  case \${answer[0]-} in
    files) compopt -o default; return ;;
    folders) compopt -o dirnames; return ;;
    programs) compopt -o filenames; mapfile -t COMPREPLY < <(compgen -c -- "$2" | sort -u); return ;;
  esac
  word=\${words[\${#words[@]}-1]}
  _ovl_split "$2"
  head=\${word%"\${words[0]}"}
  for entry in "\${answer[@]:1}"; do
    word=\${entry%%$'\\t'*}
    word=\${word#"$head"}
    COMPREPLY+=("$word")
    (( \${#word} > width )) && width=\${#word}
  done
  if (( \${#COMPREPLY[@]} == 1 )); then
    [[ \${COMPREPLY[0]} == *[/=] ]] && compopt -o nospace 2>/dev/null
  elif [[ \${COMP_TYPE-} == 63 ]]; then
    COMPREPLY=()
    for entry in "\${answer[@]:1}"; do
      word=\${entry%%$'\\t'*}
      printf -v line '%-*s  %s' "$width" "\${word#"$head"}" "\${entry#*$'\\t'}"
      line=\${line:0:\${COLUMNS:-80}-2}
      COMPREPLY+=("\${line%"\${line##*[![:space:]]}"}")
    done
  fi
  return 0
}
complete -o nosort -F _ovl ovl 2>/dev/null || complete -F _ovl ovl
`

const ZSH = `#compdef ovl
# Completion of ovl for zsh. Load it with: source <(ovl completion zsh)
_ovl() {
  local -a answer described given
  local entry word
  for word in "\${(@)words[1,CURRENT-1]}"; do
    # An assignment removes quotes, and expands ~ and variables. A word that could run a command is only unquoted.
    if [[ $word == *[\\(\\\`\\[\\<\\>\\;\\&\\|]* ]]; then
      given+=("\${(Q)word}")
    else
      given+=("$(eval "word=$word" 2>/dev/null; print -r -- "$word")")
    fi
  done
  answer=("\${(@f)$("$given[1]" __complete "\${(@)given[2,-1]}" "\${(Q)PREFIX}" 2>/dev/null)}")
  case "$answer[1]" in
    files) compset -P 1 '--*='; _files; return ;;
    folders) compset -P 1 '--*='; _files -/; return ;;
    programs) _command_names -e; return ;;
  esac
  for entry in "\${(@)answer[2,-1]}"; do
    word="\${entry%%$'\\t'*}"
    described+=("\${word//:/\\\\:}:\${entry#*$'\\t'}")
  done
  if [[ $#described == 1 && "$word" == *[/=] ]]; then
    _describe -V ovl described -S ''
  else
    _describe -V ovl described
  fi
}
if [[ "$funcstack[1]" == _ovl ]]; then
  _ovl "$@"
else
  (( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
  compdef _ovl ovl
fi
`

const FISH = `# Completion of ovl for fish. Load it with: ovl completion fish | source

# Prints a word with ~ and its variables expanded, but runs no substitution.
function __ovl_expand -a word
    set -l expanded ""
    for part in (string match -ar -- '^~[\\w.-]*|\\$\\w+|.[^$]*' $word)
        string match -qr -- '^(~[\\w.-]*|\\$\\w+)$' $part; and eval set part $part
        set expanded "$expanded$part"
    end
    printf '%s\\n' $expanded
end

# Prints the answer of ovl for the line up to the cursor.
function __ovl_answer
    set -l typed (commandline -ct | string unescape)
    set -l words
    commandline -pc | read -lzat tokens
    # The tokens have the operators of redirections, which the words of commandline -o lack.
    for word in (commandline -opc)
        if string match -qr -- '^[\\d&]*[<>]+[&?]?$' $tokens[1]; and test "$tokens[1]" != "$word"
            set -e tokens[1]
        else
            set -a words (__ovl_expand $word)
        end
        set -e tokens[1]
    end
    type -q -- $words[1]; and $words[1] __complete $words[2..-1] "$typed" 2>/dev/null
end

# Keeps the answer for __ovl_complete. Fish evaluates the last rule first.
function __ovl_wants_files
    set -g __ovl_answered (__ovl_answer)
    test "$__ovl_answered[1]" = files
end

function __ovl_complete
    set -l typed (commandline -ct | string unescape)
    switch "$__ovl_answered[1]"
        case folders
            set -l path (__ovl_expand (string replace -r -- '^--[^=]*=' '' "$typed"))
            for folder in "$path"*/
                printf '%s%s\\n' "$typed" (string sub -s (math (string length -- "$path") + 1) -- $folder)
            end
        case programs
            __fish_complete_command
        case nothing
            string join \\n -- $__ovl_answered[2..-1]
    end
end
complete -c ovl -e
complete -c ovl -f -k -a '(__ovl_complete)'
complete -c ovl -F -n __ovl_wants_files
`

export const SCRIPTS: Readonly<Record<Shell, string>> = { bash: BASH, zsh: ZSH, fish: FISH }
