//! Why a reading may be wrong.

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ReadingDoubts {
    /// Why a price seems to lack tax or fees.
    pub tax: Option<String>,
    /// Its name, unless it is the euro.
    pub currency: Option<&'static str>,
    /// The path of a temperature that a plug reports.
    pub in_plug: Option<String>,
}

impl ReadingDoubts {
    /// `adds_fees`: home.yaml says what to add to the price, so its author knows what it lacks.
    pub(super) fn words(self, adds_fees: bool) -> Option<String> {
        let currency = self.currency.map(|name| {
            format!("the prices are {name}, not euros: add `factor:` with what one is worth in euros, or 1 to keep them")
        });
        let in_plug = self.in_plug.map(|path| {
            format!("this may be the plug's own temperature: if you mean it, add `path: {path}`")
        });
        self.tax.filter(|_| !adds_fees).or(currency).or(in_plug)
    }
}
