//! Why a reading may be wrong.

use thermidor_model::heat::Diagnosis;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ReadingDoubts {
    /// Why a price seems to lack tax or fees.
    pub tax: Option<Diagnosis>,
    /// The name of the price's currency, unless it is the euro.
    pub currency: Option<&'static str>,
    /// The path of a temperature that a plug reports.
    pub in_plug: Option<String>,
}

impl ReadingDoubts {
    /// Returns the most important doubt. With `adds_fees`, home.yaml says what to add to the price, so its author
    /// knows what the price lacks.
    pub(super) fn diagnosis(self, adds_fees: bool) -> Option<Diagnosis> {
        let currency = self.currency.map(|name| {
            Diagnosis::new(
                format!("the prices are {name}, not euros"),
                "add `factor:` with what one is worth in euros, or 1 to keep them",
            )
        });
        let in_plug = self.in_plug.map(|path| {
            Diagnosis::new(
                "this may be the plug's own temperature",
                format!("if you mean it, add `path: {path}`"),
            )
        });

        let tax = if adds_fees { None } else { self.tax };
        tax.or(currency).or(in_plug)
    }
}
