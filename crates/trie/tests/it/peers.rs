//! Compares `Fold::ALL` with the foldings of Lucene and ICU, for the characters that those foldings
//! change. The documentation of `Fold` shows the results.
//!
//! ```text
//! apt-get install default-jdk-headless liblucene8-java libicu4j-java liblucene3-contrib-java libicu4j-4.4-java
//! VOUSSOIR_LONG=1 cargo test -p voussoir-trie --test it peers -- --nocapture
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use test_support::is_long_run;
use voussoir_trie::Fold;

use crate::brute::skip;

/// The programs in `tools`, with the libraries that they need.
const PROGRAMS: [(&str, [&str; 3]); 2] = [
    ("Peers.java", ["lucene-core-8.7.0", "lucene-analyzers-common-8.7.0", "icu4j"]),
    ("IcuFolding.java", ["lucene3-core", "lucene3-icu", "com.ibm.icu-4.4"]),
];

/// The name of each Lucene or ICU filter, and the maximum number of characters that it may fold
/// differently from `Fold::ALL`.
const DIFFERENCES: [(&str, usize); 9] = [
    ("ASCIIFoldingFilter", 38),
    ("ArabicNormalizationFilter", 0),
    ("CJKWidthFilter", 0),
    ("DecimalDigitFilter", 0),
    ("GreekLowerCaseFilter", 1),
    ("ICUFoldingFilter", 495),
    ("Latin-ASCII", 105),
    ("NFKC_Casefold", 17),
    ("PersianNormalizationFilter", 0),
];

/// Runs the Lucene and ICU filters. Returns, for each filter, the characters that it changes and
/// what it turns them into. Returns `None` if Java or one of the libraries is missing.
fn run_peers() -> Option<BTreeMap<String, Vec<(char, String)>>> {
    let mut peers = BTreeMap::<_, Vec<_>>::new();
    for (program, libraries) in PROGRAMS {
        let jars = libraries.map(|library| format!("/usr/share/java/{library}.jar"));
        if !jars.iter().all(|jar| Path::new(jar).exists()) {
            return None;
        }

        let source = format!("{}/tools/{program}", env!("CARGO_MANIFEST_DIR"));
        let output = Command::new("java").args(["-cp", &jars.join(":"), &source]).output().ok()?;
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        for line in String::from_utf8(output.stdout).unwrap().lines() {
            let [peer, code, folded] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("{line:?}");
            };
            let c = char::from_u32(code.parse().unwrap()).unwrap();
            peers.entry(peer.to_owned()).or_default().push((c, folded.to_owned()));
        }
    }
    Some(peers)
}

#[test]
fn folding_has_at_most_the_documented_number_of_differences_from_lucene_and_icu() {
    if !is_long_run() {
        let reason = "the comparison with Lucene and ICU needs VOUSSOIR_LONG=1";
        return test_support::report_skipped_test(reason);
    }
    let Some(peers) = run_peers() else { return skip("Java with Lucene and ICU") };

    let mut too_many = Vec::new();
    for (peer, documented) in DIFFERENCES {
        let changes = &peers[peer];
        let different: Vec<_> = changes
            .iter()
            .filter(|(c, folded)| Fold::ALL.fold(&c.to_string()) != Fold::ALL.fold(folded))
            .map(|(c, folded)| format!("{c}→{folded}"))
            .collect();

        let same = changes.len() - different.len();
        println!("{peer}: {same} of {} agree; not: {}", changes.len(), different.join(" "));
        if different.len() > documented {
            too_many.push(peer);
        }
    }
    assert!(too_many.is_empty(), "{too_many:?}");
}
