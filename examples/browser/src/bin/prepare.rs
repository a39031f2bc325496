//! Writes the files that the page downloads: the search index, and the details of each element.

use std::error::Error;
use std::fs;

use voussoir::trie::{Fold, Index};

/// The names of the first 36 elements, in the order of their atomic numbers.
const NAMES: &str = "Hydrogen Helium Lithium Beryllium Boron Carbon Nitrogen Oxygen Fluorine Neon \
    Sodium Magnesium Aluminium Silicon Phosphorus Sulfur Chlorine Argon Potassium Calcium Scandium \
    Titanium Vanadium Chromium Manganese Iron Cobalt Nickel Copper Zinc Gallium Germanium Arsenic \
    Selenium Bromine Krypton";

fn main() -> Result<(), Box<dyn Error>> {
    fs::create_dir_all("site/data")?;

    let mut index = Index::builder().fold(Fold::ALL);
    for (number, name) in (1..).zip(NAMES.split(' ')) {
        // Suggestions are sorted by their score, so this puts the lighter elements first.
        index.add(name, 100 - number)?;
        fs::write(format!("site/data/{name}.txt"), format!("{name} has atomic number {number}."))?;
    }

    fs::write("site/data/names.index", index.build()?.as_bytes())?;
    Ok(())
}
