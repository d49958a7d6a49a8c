/** nf_tables as other programs use it. */

/** Rules as nft(8) users write them: `iptables-save` prints neither table. */
export const NATIVE_RULES = `
table ip nat {
  chain POSTROUTING {
    type nat hook postrouting priority 100; policy accept;
    oifname "eth9" masquerade
  }
}
table ip filter {
  chain allowed {
    ct state established,related accept
    tcp dport 22 accept
  }
  chain input {
    type filter hook input priority 0; policy accept;
    jump allowed
  }
}`
